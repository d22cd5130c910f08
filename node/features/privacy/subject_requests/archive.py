"""Writes a ZIP file as a stream. The central directory comes last, so a truncated stream is not a valid ZIP."""

from __future__ import annotations

import asyncio
import io
import os
import shutil
import tempfile
import time
import zipfile
import zlib
from collections.abc import AsyncIterator, Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import Any, Final

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from node.errors import StorageFull, TooLarge

export_bytes_max: Final = 10 * 1000**3
"""The maximum uncompressed size of an export."""
export_files_max: Final = 500_000
"""The maximum number of files in an export. The directory takes about 500 bytes of memory for each."""
_FREE_BYTES_MIN: Final = 512 * 1024 * 1024  # an export must not fill a voter's disk
_CHUNK: Final = 256 * 1024
_SAMPLE: Final = 32 * 1024


def split_chunks(content: bytes) -> Iterator[bytes]:
    """Split bytes into chunks that are quick to compress."""
    return (content[at : at + _CHUNK] for at in range(0, len(content), _CHUNK))


def _is_compressed(beginning: bytes) -> bool:
    """Return whether a file is already compressed, as scans and images are.

    Deflate gains nothing on such files, and would take most of an export's time.
    """
    sample = beginning[-_SAMPLE:]
    return len(sample) == _SAMPLE and len(zlib.compress(sample, 1)) > 0.97 * _SAMPLE


class _OutputBuffer(io.RawIOBase):
    """Buffers written bytes until `take` collects them."""

    def __init__(self) -> None:
        self._written = bytearray()

    def write(self, content: Any) -> int:
        self._written += content
        return len(content)

    def flush(self) -> None:
        """Do nothing, so that flushing also succeeds when an aborted archive is garbage-collected."""

    def take(self) -> bytes:
        written, self._written = self._written, bytearray()
        return bytes(written)


class ExportArchive:
    """Streams files into a ZIP one at a time, while one more file is spooled until the end.

    Beyond a few megabytes, the spooled file moves to an unnamed file on disk. It is encrypted with a key that only this
    object has.
    """

    def __init__(self, spool: Path) -> None:
        self._output = _OutputBuffer()
        self._zip = zipfile.ZipFile(self._output, "w")
        self._size = 0
        self._spool = spool
        self._spooled_file = tempfile.SpooledTemporaryFile(16 * _CHUNK, dir=str(spool))  # noqa: SIM115 - see `close`
        self._pending = bytearray()
        self._cipher = AESGCM(os.urandom(32))  # the nonce of a chunk is its number
        self._lengths: list[int] = []

    def close(self) -> None:
        """Delete the spooled file."""
        self._spooled_file.close()

    async def add(self, name: str, chunks: Iterable[bytes], *, is_huge: bool = False) -> AsyncIterator[bytes]:
        """Add a file and yield the resulting ZIP bytes. `chunks` is consumed in a thread. Raises TooLarge."""
        if len(self._zip.filelist) >= export_files_max:
            raise TooLarge(f"the export has more than {export_files_max} files (limit: export_files_max)")
        steps = self._compress(name, chunks, is_huge)
        while (part := await asyncio.to_thread(next, steps, None)) is not None:
            yield part

    def _compress(self, name: str, chunks: Iterable[bytes], is_huge: bool) -> Iterator[bytes]:
        entry = zipfile.ZipInfo(name, time.gmtime()[:6])
        entry.compress_type = zipfile.ZIP_DEFLATED
        rest = iter(chunks)
        first = next(rest, b"")
        if _is_compressed(first):
            entry.compress_level = 0
        with self._zip.open(entry, "w", force_zip64=is_huge) as file:
            for chunk in chain([first], rest):
                self._count(len(chunk))
                file.write(chunk)
                yield self._output.take()

    async def write_spooled(self, content: bytes) -> None:
        """Append to the spooled file. Raises TooLarge or StorageFull."""
        self._count(len(content))
        self._pending += content
        if len(self._pending) >= _CHUNK:
            await asyncio.to_thread(self._flush_spooled)

    def _flush_spooled(self) -> None:
        encrypted = self._cipher.encrypt(
            len(self._lengths).to_bytes(12), zlib.compress(self._pending, 1), None
        )
        self._pending.clear()
        try:
            if (
                self._spooled_file.tell() > 16 * _CHUNK
                and shutil.disk_usage(self._spool).free < _FREE_BYTES_MIN
            ):
                raise StorageFull("this node has too little free disk space for the export; use another node")
            self._lengths.append(self._spooled_file.write(encrypted))
        except OSError as error:
            raise StorageFull(f"cannot create the export on this node: {error.strerror}") from None

    def add_spooled(self, name: str) -> AsyncIterator[bytes]:
        """Add the spooled file to the archive, and yield the resulting ZIP bytes."""
        return self.add(name, self._read_spooled(), is_huge=self._size > zipfile.ZIP64_LIMIT // 2)

    def _read_spooled(self) -> Iterator[bytes]:
        self._flush_spooled()
        self._spooled_file.seek(0)
        for number, length in enumerate(self._lengths):
            chunk = zlib.decompress(
                self._cipher.decrypt(number.to_bytes(12), self._spooled_file.read(length), None)
            )
            self._size -= len(chunk)  # `add` counts it again
            yield chunk

    async def finish(self) -> bytes:
        """Return the last bytes of the ZIP, with its central directory."""
        await asyncio.to_thread(self._zip.close)
        return self._output.take()

    def _count(self, size: int) -> None:
        self._size += size
        if self._size > export_bytes_max:
            raise TooLarge(
                f"the export has more than {export_bytes_max} bytes (limit: export_bytes_max); "
                "export one workflow at a time, with --workflow"
            )
