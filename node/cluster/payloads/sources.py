"""Sources of a payload's bytes while it is being stored: memory, or a file that does not change."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol

from node.values.references import CHUNK_BYTES, PayloadManifest, count_chunks, manifest_of


class PayloadSource(Protocol):
    """Provides a value in chunks. Both methods block."""

    def manifest(self) -> PayloadManifest:
        """Compute the manifest of the whole value."""
        ...

    def chunk(self, number: int) -> bytes:
        """Return the chunk with this index. Raises `OSError`."""
        ...


class BytesSource:
    """A value in memory."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def manifest(self) -> PayloadManifest:
        """See `PayloadSource`."""
        return manifest_of(self.chunk(number) for number in range(count_chunks(len(self._data))))

    def chunk(self, number: int) -> bytes:
        """See `PayloadSource`."""
        return self._data[number * CHUNK_BYTES : (number + 1) * CHUNK_BYTES]


class FileSource:
    """A value in a file."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def manifest(self) -> PayloadManifest:
        """See `PayloadSource`."""
        count = count_chunks(self._path.stat().st_size)
        return manifest_of(self.chunk(number) for number in range(count))

    def chunk(self, number: int) -> bytes:
        """See `PayloadSource`."""
        with self._path.open("rb") as file:
            file.seek(number * CHUNK_BYTES)
            return file.read(CHUNK_BYTES)
