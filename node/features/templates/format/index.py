"""The catalogue index, `catalogue.json`, and the size limits of a catalogue.

The index holds an increasing edition number, an expiry time, and the SHA-256 of every file. Files that it does not list
are never read, so a repository may contain other files too.
"""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections.abc import Collection, Mapping
from datetime import UTC, datetime
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from node.features.templates.format.editions import REBUILD_INDEX_HINT, CatalogueEdition
from node.features.templates.format.template import FILE_BYTES_MAX
from node.language.errors import WorkflowError
from node.language.loading.source import SourceInvalid, decode_text

INDEX: Final = "catalogue.json"
SIGNATURE: Final = "catalogue.json.sig"
NAMESPACE: Final = "thaiyyal-catalogue"
PACKAGES: Final = "packages"
FORMAT: Final = 1

_MIB: Final = 1024 * 1024
templates_max: Final = 10_000
files_max: Final = 100_000
catalogue_bytes_max: Final = 64 * _MIB
"""The limit on the total size of all template files."""
index_bytes_max: Final = 16 * _MIB
signature_bytes_max: Final = 64 * 1024
wheel_bytes_max: Final = 64 * _MIB
"""The size limit of a file under `packages/`, which is stored as a single payload."""
wheels_bytes_max: Final = 256 * _MIB
wheels_max: Final = 500
path_chars_max: Final = 255

_LATEST: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)  # the latest UTC time in RFC 3339
_INVALID_PATH_PART: Final = re.compile(r"^$|^\.|[\\:]")


class CatalogueRefused(WorkflowError):
    """This edition of a catalogue is rejected as a whole. The message gives the reason."""


class CatalogueIndex(Struct, frozen=True, kw_only=True):
    """The content of `catalogue.json`. Unknown keys are ignored for forward compatibility.

    The maintainer chooses `name`. It must not change between editions, so that another catalogue that is signed with
    the same key cannot be substituted for this one.
    """

    format: int = FORMAT
    name: Annotated[str, Meta(max_length=200)] = ""
    number: Annotated[int, Meta(ge=1, le=1 << 53)]
    expires: Annotated[datetime, Meta(tz=True)]
    files: dict[str, Annotated[str, Meta(pattern=r"^[0-9a-f]{64}$(?!\n)")]]


def read_index(content: bytes) -> CatalogueIndex:
    """Parse and validate `catalogue.json`. Raises `CatalogueRefused`."""
    try:
        index = msgspec.json.decode(decode_text(content), type=CatalogueIndex)
    except (SourceInvalid, msgspec.DecodeError, RecursionError) as error:
        raise CatalogueRefused(f"{INDEX} cannot be read ({str(error)[:200]}): {REBUILD_INDEX_HINT}") from None
    if index.format != FORMAT:
        raise CatalogueRefused(
            f"{INDEX} has format {index.format}, but this version reads format {FORMAT}: upgrade Thaiyyal "
            "Node"
        )
    check_paths(index.files)
    return index


def encode_index(index: CatalogueIndex) -> bytes:
    """Serialize the index with one line per file, so that Git diffs are readable."""
    in_order = msgspec.structs.replace(index, files=dict(sorted(index.files.items())))
    return msgspec.json.format(msgspec.json.encode(in_order), indent=2) + b"\n"


def edition_of(files: Mapping[str, str], index: CatalogueIndex | None = None) -> CatalogueEdition:
    """Return the edition of a catalogue. `files` maps each path to its SHA-256."""
    head = (index.name, index.number, min(index.expires, _LATEST).timestamp()) if index else ("", 0, 0.0)
    return CatalogueEdition(
        *head, hashlib.sha256(msgspec.json.encode([head, sorted(files.items())])).hexdigest()
    )


def check_not_expired(index: CatalogueIndex, now: float) -> None:
    """Raise `CatalogueRefused` if the index has expired."""
    if index.expires.timestamp() <= now:
        when = index.expires.isoformat(timespec="seconds")
        raise CatalogueRefused(f"its index expired on {when}: {REBUILD_INDEX_HINT}")


def check_paths(paths: Collection[str]) -> None:
    """Check that the paths stay inside the catalogue folder and are portable across file systems.

    Also enforces the limits on the number of files, wheels and templates. Raises `CatalogueRefused`.
    """
    if len(paths) > files_max:
        raise CatalogueRefused(
            f"it has {len(paths):,} files, but the maximum is {files_max:,} (limit: files_max)"
        )
    spelled: dict[str, str] = {}
    for path in paths:
        parts = path.split("/")
        is_plain = path.isprintable() and not any(map(_INVALID_PATH_PART.search, parts))
        if len(path) > path_chars_max or len(parts) < 2 or not is_plain:
            raise CatalogueRefused(
                f"{path[:path_chars_max]!r} is not a valid catalogue path: use FOLDER/FILE with up to "
                f"{path_chars_max} characters, without `..`, `\\`, `:` or names that start with a dot"
            )
        for depth in range(1, len(parts) + 1):
            prefix = "/".join(parts[:depth])
            other = spelled.setdefault(unicodedata.normalize("NFC", prefix).casefold(), prefix)
            if other != prefix:
                raise CatalogueRefused(
                    f"{other} and {prefix} differ only in case, which some file systems cannot distinguish: "
                    "rename one of them"
                )
    wheels = [path for path in paths if is_package_file(path)]
    if deeper := next((path for path in wheels if path.count("/") > 1), ""):
        raise CatalogueRefused(
            f"{deeper} is in a subfolder of {PACKAGES}/: move it directly into that folder"
        )
    if len(wheels) > wheels_max:
        raise CatalogueRefused(
            f"{PACKAGES}/ has {len(wheels)} files, but the maximum is {wheels_max} (limit: wheels_max)"
        )
    count = len({path.partition("/")[0] for path in paths} - {PACKAGES})
    if count > templates_max:
        raise CatalogueRefused(
            f"it has {count:,} templates, but the maximum is {templates_max:,} (limit: templates_max)"
        )


def is_package_file(path: str) -> bool:
    """Return whether the path is under `packages/`. All other listed files belong to templates."""
    return path.startswith(f"{PACKAGES}/")


def bytes_max_of(path: str) -> int:
    """Return the size limit of the catalogue file at `path`."""
    own = {INDEX: index_bytes_max, SIGNATURE: signature_bytes_max}
    return own.get(path, wheel_bytes_max if is_package_file(path) else FILE_BYTES_MAX)


def file_too_large_error(path: str) -> CatalogueRefused:
    """Return the error for a file that exceeds `bytes_max_of`."""
    return CatalogueRefused(
        f"{path} is larger than {bytes_max_of(path):,} bytes, the limit for this kind of file"
    )


class CatalogueSizeCounter:
    """Adds up the file sizes of one catalogue and enforces the size limits."""

    def __init__(self) -> None:
        self.template_bytes = 0
        self.package_bytes = 0

    def count(self, path: str, size: int) -> None:
        """Add a file's size to the totals. Raises `CatalogueRefused` if a limit is exceeded."""
        if size > bytes_max_of(path):
            raise file_too_large_error(path)
        if is_package_file(path):
            self.package_bytes += size
        else:
            self.template_bytes += size
        if self.template_bytes > catalogue_bytes_max:
            text = (
                f"its templates total more than {catalogue_bytes_max // _MIB} MiB (limit: "
                "catalogue_bytes_max)"
            )
            raise CatalogueRefused(f"{text}: split the catalogue")
        if self.package_bytes > wheels_bytes_max:
            text = f"{PACKAGES}/ has more than {wheels_bytes_max // _MIB} MiB (limit: wheels_bytes_max)"
            raise CatalogueRefused(f"{text}: split the catalogue")


def check_file(path: str, content: bytes, digest: str) -> None:
    """Raise `CatalogueRefused` if the content does not match the digest, naming the cause if known."""
    if hashlib.sha256(content).hexdigest() == digest:
        return
    if any(hashlib.sha256(each).hexdigest() == digest for each in line_ending_variants(content)):
        raise line_endings_error(path)
    if content.startswith(b"version https://git-lfs."):
        raise CatalogueRefused(f"{path} is a Git LFS pointer, which is not supported: commit the file itself")
    raise CatalogueRefused(
        f"{path} does not match its SHA-256 in {INDEX}: it was changed after the index was built. If this "
        f"is intended, {REBUILD_INDEX_HINT}"
    )


def line_ending_variants(content: bytes) -> tuple[bytes, bytes]:
    """Return the content with LF and with CRLF line endings, to undo a conversion by Git."""
    plain = content.replace(b"\r\n", b"\n")
    return plain, plain.replace(b"\n", b"\r\n")


def line_endings_error(path: str) -> CatalogueRefused:
    """Return the error for a file that would match if it had its original line endings."""
    return CatalogueRefused(
        f"the line endings of {path} were converted between CRLF and LF after the index was built, as Git "
        "does with core.autocrlf: add `* -text` to .gitattributes, run `git add --renormalize .`, and build "
        "the index again"
    )
