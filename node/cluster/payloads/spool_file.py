"""Temporary files for values in transit, encrypted with a key that exists only in memory.

An upload arrives before anyone knows whether it is personal data, and a download has been decrypted for its reader.
Neither may stay readable on the disk after a crash or a deletion.
"""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO, Final, Literal

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from node.values.references import CHUNK_BYTES, PayloadManifest, count_chunks, manifest_of

KEY_BYTES: Final = 32
_TAG_BYTES: Final = 16
_STORED_CHUNK_BYTES: Final = CHUNK_BYTES + _TAG_BYTES


class SpoolStream:
    """Reads or writes a `SpoolFile` sequentially. Each chunk is encrypted separately, with its number as the nonce."""

    def __init__(self, file: IO[bytes], key: bytes, first_chunk: int) -> None:
        file.seek(first_chunk * _STORED_CHUNK_BYTES)
        self._file, self._cipher = file, AESGCM(key)
        self._nonces = (number.to_bytes(12, "big") for number in itertools.count(first_chunk))
        self._pending = bytearray()

    def read_chunk(self) -> bytes:
        """Return the next chunk, or nothing at the end of the file."""
        stored = self._file.read(_STORED_CHUNK_BYTES)
        return stored and self._cipher.decrypt(next(self._nonces), stored, None)

    def write(self, data: bytes) -> None:
        for at in range(0, len(data), CHUNK_BYTES):
            self._pending += data[at : at + CHUNK_BYTES]
            if len(self._pending) >= CHUNK_BYTES:
                self.write_chunk()

    def writelines(self, pieces: Iterable[bytes]) -> None:
        for piece in pieces:
            self.write(piece)

    def write_chunk(self) -> None:
        """Write the next chunk of the pending bytes. Only the last one may be incomplete."""
        if chunk := bytes(self._pending[:CHUNK_BYTES]):
            del self._pending[:CHUNK_BYTES]
            self._file.write(self._cipher.encrypt(next(self._nonces), chunk, None))


class SpoolFile:
    """An encrypted temporary file, which is also a `PayloadSource`. The methods block.

    Write each file only once, because a second content would reuse the nonces.
    """

    def __init__(self, path: Path, key: bytes | None = None) -> None:
        self.path: Final = path
        self.key: Final = key or os.urandom(KEY_BYTES)

    @contextlib.contextmanager
    def open(self, mode: Literal["rb", "wb"], first_chunk: int = 0) -> Iterator[SpoolStream]:
        """Open the file. Raises `OSError`."""
        with self.path.open("rb" if mode == "rb" else "xb") as file:
            stream = SpoolStream(file, self.key, first_chunk)
            yield stream
            stream.write_chunk()

    def size(self) -> int:
        stored = self.path.stat().st_size
        return stored - _TAG_BYTES * -(-stored // _STORED_CHUNK_BYTES)

    def read_bytes(self) -> bytes:
        with self.open("rb") as file:
            return b"".join(iter(file.read_chunk, b""))

    def write_bytes(self, data: bytes) -> None:
        with self.open("wb") as file:
            file.write(data)

    def unlink(self) -> None:
        self.path.unlink(missing_ok=True)

    def manifest(self) -> PayloadManifest:
        """See `PayloadSource`."""
        return manifest_of(map(self.chunk, range(count_chunks(self.size()))))

    def chunk(self, number: int) -> bytes:
        """See `PayloadSource`."""
        with self.open("rb", number) as file:
            return file.read_chunk()
