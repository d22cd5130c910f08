"""A set of execution numbers, stored as a bitmap because the numbers are close together."""

from __future__ import annotations

import zlib
from collections.abc import Iterable
from typing import Final

import msgspec

_SHIFT: Final = 9
_MASK: Final = (1 << _SHIFT) - 1
_BYTES_MAX: Final = 128 * 1024 * 1024  # Enough for a million widely spaced numbers.
_decode: Final = msgspec.msgpack.Decoder(dict[int, bytes]).decode


class ExecutionNumberSet:
    """A compact set of execution numbers. Five million take less than a megabyte."""

    __slots__ = ("_chunks",)

    def __init__(self, numbers: Iterable[int] = ()) -> None:
        chunks: dict[int, int] = {}
        for number in numbers:
            chunks[number >> _SHIFT] = chunks.get(number >> _SHIFT, 0) | 1 << (number & _MASK)
        self._chunks = chunks

    def __contains__(self, number: int) -> bool:
        return bool(self._chunks.get(number >> _SHIFT, 0) >> (number & _MASK) & 1)

    def __len__(self) -> int:
        return sum(bits.bit_count() for bits in self._chunks.values())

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
            chunk: bits.to_bytes(1 << _SHIFT - 3, "little") for chunk, bits in sorted(self._chunks.items())
        }
        return zlib.compress(msgspec.msgpack.encode(chunks), 1)


def _chunks_of(encoded: bytes) -> list[tuple[int, int]]:
    chunks = _decode(zlib.decompressobj().decompress(encoded, _BYTES_MAX))
    return [(chunk, int.from_bytes(bits, "little")) for chunk, bits in chunks.items()]
