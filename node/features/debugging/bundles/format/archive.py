"""The ZIP container of a debug bundle. It is read in memory, nothing is extracted, and no header is trusted."""

from __future__ import annotations

import io
import re
import struct
import zipfile
import zlib
from collections.abc import Mapping
from typing import Final

from node.errors import TooLarge
from node.features.debugging.bundles.format import file_limits as limits
from node.features.debugging.bundles.format.errors import BundleInvalid, quoted

VERSIONS: Final = "versions.json"
_NUMBER: Final = "[1-9][0-9]{0,5}"
_KNOWN_FILE: Final = re.compile(
    rf"(?:versions|logs|definition|definitions/{_NUMBER}|(?:children/{_NUMBER}/)?(?:recording|events))\.json"
)
_DESKTOP_METADATA: Final = re.compile(
    r"(?:\A|/)(?:__MACOSX/|(?:\._[^/]*|\.DS_Store|Thumbs\.db|desktop\.ini)\Z)", re.IGNORECASE
)
_DIRECTORY_BYTES_MAX: Final = limits.files_max * 200
_PIECE_BYTES: Final = 1024 * 1024
_FAST_BYTES: Final = 16 * 1024  # below this size, stronger compression is not worth the time
_ENCRYPTED: Final = 0x41
_FILE_HEADER: Final = struct.Struct("<5H3I2H")  # written before each file, and again in the directory
_END: Final = struct.Struct("<4s4H2IH")
_IN_1980: Final = 0x21
_BY_UNIX: Final = struct.pack("<2B", 20, 3)
_OWNER_ONLY_MODE: Final = 0o100600 << 16
_CORRUPTION_ERRORS: Final = (
    zipfile.BadZipFile,
    zlib.error,
    struct.error,
    EOFError,
    ValueError,
    OverflowError,
    NotImplementedError,
)
_RESEND_HINT: Final = "transfer or export it again"


def build_zip(files: Mapping[str, bytes], *, to: bytes = b"") -> bytes:
    """Return a ZIP of the files, with owner-only permissions. Raises `TooLarge`.

    `to` is an earlier result of this function to append to. `zipfile` is not used for writing, because it takes twice
    as long for small archives.
    """
    sizes = [*map(len, files.values())]
    at, body, directory = 0, [], []
    if to:
        sizes += [member.file_size for member in zipfile.ZipFile(io.BytesIO(to)).infolist()]
        at = _END.unpack(to[-_END.size :])[-2]
        body, directory = [to[:at]], [to[at : -_END.size]]
    if len(sizes) > limits.files_max:
        raise TooLarge(f"a bundle would have more than {limits.files_max} files (files_max)")
    if sum(sizes) > limits.unpacked_bytes_max:
        raise TooLarge(
            f"a bundle would have more than {limits.unpacked_bytes_max} bytes (unpacked_bytes_max)"
        )
    for name, content in files.items():
        data = _deflated(content)
        header = _FILE_HEADER.pack(
            20,
            0,
            zipfile.ZIP_DEFLATED,
            0,
            _IN_1980,
            zlib.crc32(content),
            len(data),
            len(content),
            len(name),
            0,
        )
        head = b"PK\3\4" + header + name.encode("ascii")
        where = struct.pack("<3H2I", 0, 0, 0, _OWNER_ONLY_MODE, at)
        body += head, data
        directory.append(b"PK\1\2" + _BY_UNIX + header + where + name.encode("ascii"))
        at += len(head) + len(data)
    end = _END.pack(b"PK\5\6", 0, 0, len(sizes), len(sizes), sum(map(len, directory)), at, 0)
    return b"".join([*body, *directory, end])


def _deflated(content: bytes) -> bytes:
    level, memory = (1, 4) if len(content) < _FAST_BYTES else (3, zlib.DEF_MEM_LEVEL)
    deflating = zlib.compressobj(level, zlib.DEFLATED, -zlib.MAX_WBITS, memory)
    return deflating.compress(content) + deflating.flush()


class BundleArchive:
    """The files of a ZIP, named relative to the folder that contains `versions.json`. Methods raise
    `BundleInvalid`.
    """

    def __init__(self, data: bytes) -> None:
        self._left = limits.unpacked_bytes_max
        try:
            self._zip = zipfile.ZipFile(_BoundedReader(data))
        except _CORRUPTION_ERRORS:
            raise BundleInvalid(_explain_invalid_zip(data)) from None
        self._members = _members_of(self._zip.infolist())

    @property
    def names(self) -> list[str]:
        """The file names, excluding folders and desktop metadata such as `.DS_Store`."""
        return list(self._members)

    def check_names(self) -> None:
        """Check that every file has a name that bundles use."""
        for name in self._members:
            if not _KNOWN_FILE.fullmatch(name):
                raise BundleInvalid(f"it contains the unexpected file {quoted(name)}: remove that file")

    def read(self, name: str) -> bytes:
        """Return the content of one file."""
        member = self._members.get(name)
        if member is None:
            raise BundleInvalid(f"it is missing the file {quoted(name)}")
        if member.flag_bits & _ENCRYPTED:
            raise BundleInvalid(
                "this ZIP is password-protected: unzip it, and zip its files again without a password"
            )
        if member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
            method = zipfile.compressor_names.get(member.compress_type, "an unknown method")  # type: ignore[attr-defined]
            raise BundleInvalid(f"{name} is compressed with {method}: zip the files again with deflate")
        if member.file_size > self._left:
            raise _too_big()
        content = io.BytesIO()
        try:
            with self._zip.open(member) as file:
                while piece := file.read(_PIECE_BYTES):
                    self.count(len(piece))
                    content.write(piece)
        except _CORRUPTION_ERRORS:
            raise BundleInvalid(
                f"its file {name} is damaged and does not match the ZIP's metadata; {_RESEND_HINT}"
            ) from None
        return content.getvalue()

    def count(self, size: int) -> None:
        """Count `size` more bytes against the limit on the unpacked size."""
        self._left -= size
        if self._left < 0:
            raise _too_big()


class _BoundedReader(io.BytesIO):
    """Limits the size of one read, because `zipfile` loads its whole directory before the files can be counted."""

    def read(self, size: int | None = -1, /) -> bytes:
        if size is not None and size > _DIRECTORY_BYTES_MAX:
            raise _too_many()
        return super().read(size)


def _members_of(members: list[zipfile.ZipInfo]) -> dict[str, zipfile.ZipInfo]:
    if len(members) > limits.files_max:
        raise _too_many()
    found: dict[str, zipfile.ZipInfo] = {}
    for member in members:
        name = member.orig_filename.replace("\\", "/").removeprefix("./")
        if name.startswith("/") or ".." in name.split("/"):
            raise BundleInvalid(f"it contains a file {quoted(name)} whose path leads outside its folder")
        if not name or name.endswith("/") or _DESKTOP_METADATA.search(name):
            continue
        if name in found:
            raise BundleInvalid(f"it contains the file {quoted(name)} twice")
        found[name] = member
    if VERSIONS in found:
        return found
    folders = [name.removesuffix(VERSIONS) for name in found if name.endswith("/" + VERSIONS)]
    if len(folders) > 1:
        raise BundleInvalid(f"this ZIP contains {len(folders)} bundles: zip each one separately")
    if not folders:
        inner = next((name for name in found if name.lower().endswith((".tnx", ".age"))), None)
        hint = "" if inner is None else f"; unzip it, and pass {quoted(inner)}"
        raise BundleInvalid(f"this ZIP is not a debug bundle: it has no {VERSIONS}{hint}")
    for name in found:
        if not name.startswith(folders[0]):
            raise BundleInvalid(
                f"it contains a file {quoted(name)} outside the bundle's folder: remove that file"
            )
    return {name.removeprefix(folders[0]): member for name, member in found.items()}


def _explain_invalid_zip(data: bytes) -> str:
    if not data:
        return f"it is empty; {_RESEND_HINT}"
    if data.startswith(b"PK"):
        return f"this ZIP is truncated or damaged; {_RESEND_HINT}, as a binary file"
    if data.startswith(b"version https://git-lfs"):
        return "this is a Git LFS pointer, not the file itself: run `git lfs pull`"
    if data.startswith(b"\x1f\x8b"):
        return "this is a gzip file, but a debug bundle is a ZIP: unpack it first"
    if data.startswith((b"\xff\xfeP\0K\0", b"\xef\xbb\xbfPK")):
        return (
            f"this ZIP was saved as text, for example by `>` in PowerShell; {_RESEND_HINT}, directly into a "
            "file"
        )
    return (
        "this is not a debug bundle, which is a ZIP file that `thaiyyal-node debug inspect ID --export "
        "FILE` creates"
    )


def _too_big() -> BundleInvalid:
    return BundleInvalid(f"it unpacks to more than {limits.unpacked_bytes_max} bytes (unpacked_bytes_max)")


def _too_many() -> BundleInvalid:
    return BundleInvalid(f"it has more than {limits.files_max} files (files_max)")
