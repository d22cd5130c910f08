"""A compact set of execution numbers."""

from __future__ import annotations

from collections.abc import Iterable


class NumberSet:
    """A sparse bitmap. Millions of neighbouring numbers take a few bits each, and a `set` would take 60 bytes."""

    def __init__(self, numbers: Iterable[int] = ()) -> None:
        self._words: dict[int, int] = {}
        self.update(numbers)

    def update(self, numbers: Iterable[int]) -> None:
        """Add the numbers."""
        words = self._words
        for number in numbers:
            words[number >> 8] = words.get(number >> 8, 0) | 1 << (number & 255)

    def __contains__(self, number: object) -> bool:
        return isinstance(number, int) and bool(self._words.get(number >> 8, 0) >> (number & 255) & 1)
