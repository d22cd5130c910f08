"""The stored form of the execution numbers that a part contains."""

from __future__ import annotations

import zlib
from typing import Final

import msgspec

from node.coordinator.state.number_set import CHUNK_SHIFT, NumberSet

_BYTES_MAX: Final = 128 * 1024 * 1024  # Enough for a million widely spaced numbers.
_decode: Final = msgspec.msgpack.Decoder(dict[int, bytes]).decode


class ExecutionNumberSet(NumberSet):
    """A `NumberSet` with an encoding for the catalog."""

    __slots__ = ()

    def add_encoded(self, encoded: bytes) -> None:
        """Add the numbers of an encoded set."""
        for chunk, bits in _chunks_of(encoded):
            self._chunks[chunk] = self._chunks.get(chunk, 0) | bits

    def has_all(self, encoded: bytes) -> bool:
        """Return whether an encoded set is a subset of this one. Raises zlib.error or msgspec.DecodeError
        for bad data.
        """
        return not any(bits & ~self._chunks.get(chunk, 0) for chunk, bits in _chunks_of(encoded))

    def encoded(self) -> bytes:
        """Encode the set. Equal sets give equal bytes."""
        chunks = {
            chunk: bits.to_bytes(1 << CHUNK_SHIFT - 3, "little")
            for chunk, bits in sorted(self._chunks.items())
        }
        return zlib.compress(msgspec.msgpack.encode(chunks), 1)


def _chunks_of(encoded: bytes) -> list[tuple[int, int]]:
    chunks = _decode(zlib.decompressobj().decompress(encoded, _BYTES_MAX))
    return [(chunk, int.from_bytes(bits, "little")) for chunk, bits in chunks.items()]
