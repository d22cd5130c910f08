"""`catalogue.json`: a number that only rises, an expiry, and the SHA-256 of every file. And the bounds of a catalogue.

A file that it does not name is never read: a repository may have whatever else it likes.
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
"""Of the files of all templates."""
index_bytes_max: Final = 16 * _MIB
signature_bytes_max: Final = 64 * 1024
wheel_bytes_max: Final = 64 * _MIB
"""Of a file under `packages/`: it is one payload."""
wheels_bytes_max: Final = 256 * _MIB
wheels_max: Final = 500
path_chars_max: Final = 255

_LATEST: Final = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)  # that RFC 3339 can say in UTC
_INVALID_PATH_PART: Final = re.compile(r"^$|^\.|[\\:]")


class CatalogueRefused(WorkflowError):
    """Nothing of this state of a catalogue is taken. The text says why."""


class CatalogueIndex(Struct, frozen=True, kw_only=True):
    """`name`: what its keeper calls it; it stays, so another catalogue of the same key cannot stand in for it. Keys
    that a later release may bring are passed over."""

    format: int = FORMAT
    name: Annotated[str, Meta(max_length=200)] = ""
    number: Annotated[int, Meta(ge=1, le=1 << 53)]
    expires: Annotated[datetime, Meta(tz=True)]
    files: dict[str, Annotated[str, Meta(pattern=r"^[0-9a-f]{64}$(?!\n)")]]


def read_index(content: bytes) -> CatalogueIndex:
    """Raises CatalogueRefused."""
    try:
        index = msgspec.json.decode(decode_text(content), type=CatalogueIndex)
    except (SourceInvalid, msgspec.DecodeError, RecursionError) as error:
        raise CatalogueRefused(f"{INDEX} cannot be read ({str(error)[:200]}): {REBUILD_INDEX_HINT}") from None
    if index.format != FORMAT:
        raise CatalogueRefused(
            f"{INDEX} has the format {index.format}, and this version reads {FORMAT}: upgrade"
        )
    check_paths(index.files)
    return index


def encode_index(index: CatalogueIndex) -> bytes:
    """A line for each file, so that Git shows what has changed."""
    in_order = msgspec.structs.replace(index, files=dict(sorted(index.files.items())))
    return msgspec.json.format(msgspec.json.encode(in_order), indent=2) + b"\n"


def edition_of(files: Mapping[str, str], index: CatalogueIndex | None = None) -> CatalogueEdition:
    """`files`: the SHA-256 of each."""
    head = (index.name, index.number, min(index.expires, _LATEST).timestamp()) if index else ("", 0, 0.0)
    return CatalogueEdition(
        *head, hashlib.sha256(msgspec.json.encode([head, sorted(files.items())])).hexdigest()
    )


def check_not_expired(index: CatalogueIndex, now: float) -> None:
    """Raises CatalogueRefused."""
    if index.expires.timestamp() <= now:
        when = index.expires.isoformat(timespec="seconds")
        raise CatalogueRefused(f"its index has expired on {when}: {REBUILD_INDEX_HINT}")


def check_paths(paths: Collection[str]) -> None:
    """They stay within the folder, and mean the same on every disk. Raises CatalogueRefused."""
    if len(paths) > files_max:
        raise CatalogueRefused(f"it has {len(paths):,} files, and may have {files_max:,} (limit: files_max)")
    spelled: dict[str, str] = {}
    for path in paths:
        parts = path.split("/")
        is_plain = path.isprintable() and not any(map(_INVALID_PATH_PART.search, parts))
        if len(path) > path_chars_max or len(parts) < 2 or not is_plain:
            raise CatalogueRefused(
                f"{path[:path_chars_max]!r} is no path of a catalogue: it is FOLDER/FILE with up to {path_chars_max} "
                "characters, without `..`, `\\`, `:` and names that begin with a dot"
            )
        for depth in range(1, len(parts) + 1):
            prefix = "/".join(parts[:depth])
            other = spelled.setdefault(unicodedata.normalize("NFC", prefix).casefold(), prefix)
            if other != prefix:
                raise CatalogueRefused(
                    f"{other} and {prefix} differ only in case, and some disks keep one: rename one"
                )
    wheels = [path for path in paths if is_package_file(path)]
    if deeper := next((path for path in wheels if path.count("/") > 1), ""):
        raise CatalogueRefused(f"{deeper} lies in a folder below {PACKAGES}/: put it directly there")
    if len(wheels) > wheels_max:
        raise CatalogueRefused(
            f"{PACKAGES}/ has {len(wheels)} files, and may have {wheels_max} (limit: wheels_max)"
        )
    count = len({path.partition("/")[0] for path in paths} - {PACKAGES})
    if count > templates_max:
        raise CatalogueRefused(
            f"it has {count:,} templates, and may have {templates_max:,} (limit: templates_max)"
        )


def is_package_file(path: str) -> bool:
    """Else it is of a template."""
    return path.startswith(f"{PACKAGES}/")


def bytes_max_of(path: str) -> int:
    """Of any file of a catalogue."""
    own = {INDEX: index_bytes_max, SIGNATURE: signature_bytes_max}
    return own.get(path, wheel_bytes_max if is_package_file(path) else FILE_BYTES_MAX)


def file_too_large_error(path: str) -> CatalogueRefused:
    """For a file that has more than `bytes_max_of`."""
    return CatalogueRefused(
        f"{path} has more than {bytes_max_of(path):,} bytes, which is the limit of such a file"
    )


class CatalogueSizeCounter:
    """What the files of one catalogue have together."""

    def __init__(self) -> None:
        self.template_bytes = 0
        self.package_bytes = 0

    def count(self, path: str, size: int) -> None:
        """Raises CatalogueRefused."""
        if size > bytes_max_of(path):
            raise file_too_large_error(path)
        if is_package_file(path):
            self.package_bytes += size
        else:
            self.template_bytes += size
        if self.template_bytes > catalogue_bytes_max:
            text = (
                f"its templates have more than {catalogue_bytes_max // _MIB} MiB (limit: catalogue_bytes_max)"
            )
            raise CatalogueRefused(f"{text}: divide it")
        if self.package_bytes > wheels_bytes_max:
            text = f"{PACKAGES}/ has more than {wheels_bytes_max // _MIB} MiB (limit: wheels_bytes_max)"
            raise CatalogueRefused(f"{text}: divide it")


def check_file(path: str, content: bytes, digest: str) -> None:
    """Raises CatalogueRefused, with the cause where that can be told."""
    if hashlib.sha256(content).hexdigest() == digest:
        return
    if any(hashlib.sha256(each).hexdigest() == digest for each in line_ending_variants(content)):
        raise line_endings_error(path)
    if content.startswith(b"version https://git-lfs."):
        raise CatalogueRefused(
            f"{path} is a pointer of Git LFS, which is not followed: commit the file itself"
        )
    raise CatalogueRefused(
        f"{path} does not match its SHA-256 in {INDEX}: it was changed after sealing. "
        f"If that is meant, {REBUILD_INDEX_HINT}"
    )


def line_ending_variants(content: bytes) -> tuple[bytes, bytes]:
    """As Git may have found it before it converted them."""
    plain = content.replace(b"\r\n", b"\n")
    return plain, plain.replace(b"\n", b"\r\n")


def line_endings_error(path: str) -> CatalogueRefused:
    """For a file that would match with its former ones."""
    return CatalogueRefused(
        f"the line ends of {path} were converted after sealing (CRLF and LF), as Git does by core.autocrlf: put "
        "`* -text` into .gitattributes, run `git add --renormalize .`, and seal again"
    )
