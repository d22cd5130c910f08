"""Where the bytes of a payload come from while it is stored: memory, or a file that nobody changes."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol

from node.values.references import CHUNK_BYTES, PayloadManifest, count_chunks, manifest_of


class PayloadSource(Protocol):
    """Both methods block."""

    def manifest(self) -> PayloadManifest:
        """Of the whole value."""
        ...

    def chunk(self, number: int) -> bytes:
        """Piece `number` of the manifest. Raises OSError."""
        ...


class BytesSource:
    """A value in memory."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def manifest(self) -> PayloadManifest:
        """See Source."""
        return manifest_of(self.chunk(number) for number in range(count_chunks(len(self._data))))

    def chunk(self, number: int) -> bytes:
        """See Source."""
        return self._data[number * CHUNK_BYTES : (number + 1) * CHUNK_BYTES]


class FileSource:
    """A value in a file."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def manifest(self) -> PayloadManifest:
        """See Source."""
        count = count_chunks(self._path.stat().st_size)
        return manifest_of(self.chunk(number) for number in range(count))

    def chunk(self, number: int) -> bytes:
        """See Source."""
        with self._path.open("rb") as file:
            file.seek(number * CHUNK_BYTES)
            return file.read(CHUNK_BYTES)
