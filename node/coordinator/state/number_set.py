"""A set of execution numbers, stored as a bitmap because the numbers are close together."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

CHUNK_SHIFT: Final = 9
_MASK: Final = (1 << CHUNK_SHIFT) - 1


class NumberSet:
    """A compact set of execution numbers. Five million take less than two megabytes."""

    __slots__ = ("_chunks",)

    def __init__(self, numbers: Iterable[int] = ()) -> None:
        self._chunks: dict[int, int] = {}
        self.update(numbers)

    def update(self, numbers: Iterable[int]) -> None:
        """Add the numbers."""
        chunks = self._chunks
        for number in numbers:
            chunks[number >> CHUNK_SHIFT] = chunks.get(number >> CHUNK_SHIFT, 0) | 1 << (number & _MASK)

    def __contains__(self, number: int) -> bool:
        return bool(self._chunks.get(number >> CHUNK_SHIFT, 0) >> (number & _MASK) & 1)

    def __len__(self) -> int:
        return sum(bits.bit_count() for bits in self._chunks.values())
