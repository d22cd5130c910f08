"""Temporary files for values in transit, encrypted with a key that exists only in memory.

An upload arrives before anyone knows whether it is personal data, and a download has been decrypted for its reader.
Neither may stay readable on the disk after a crash or a deletion.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import IO, Final, Literal

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from node.values.references import CHUNK_BYTES, PayloadManifest, count_chunks, manifest_of

KEY_BYTES: Final = 32
_BLOCK_BYTES: Final = 16


class SpoolStream:
    """Reads or writes a `SpoolFile` sequentially, with AES in counter mode."""

    def __init__(self, file: IO[bytes], key: bytes, offset: int) -> None:
        file.seek(offset)
        self._file = file
        counter = (offset // _BLOCK_BYTES).to_bytes(_BLOCK_BYTES, "big")
        self._convert = Cipher(algorithms.AES(key), modes.CTR(counter)).encryptor().update

    def read(self, size: int = -1) -> bytes:
        return self._convert(self._file.read(size))

    def write(self, data: bytes) -> None:
        for at in range(0, len(data), CHUNK_BYTES):
            self._file.write(self._convert(data[at : at + CHUNK_BYTES]))

    def writelines(self, pieces: Iterable[bytes]) -> None:
        for piece in pieces:
            self.write(piece)


class SpoolFile:
    """An encrypted temporary file, which is also a `PayloadSource`. The methods block.

    Write each file only once, because a second content would reuse the key stream.
    """

    def __init__(self, path: Path, key: bytes | None = None) -> None:
        self.path: Final = path
        self.key: Final = key or os.urandom(KEY_BYTES)

    @contextlib.contextmanager
    def open(self, mode: Literal["rb", "wb"], offset: int = 0) -> Iterator[SpoolStream]:
        """Open the file at `offset`, which must be a multiple of 16. Raises `OSError`."""
        with self.path.open("rb" if mode == "rb" else "xb") as file:
            yield SpoolStream(file, self.key, offset)

    def size(self) -> int:
        return self.path.stat().st_size

    def read_bytes(self) -> bytes:
        with self.open("rb") as file:
            return file.read()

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
        with self.open("rb", number * CHUNK_BYTES) as file:
            return file.read(CHUNK_BYTES)
