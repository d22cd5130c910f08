"""Divides one of a node's limits, such as its number of sandboxes, among its partitions."""

from __future__ import annotations

from collections.abc import Callable


class SharedLimit:
    """One partition's part of a limit. It may use all that the others leave free, and always an equal share."""

    def __init__(self, used: Callable[[], int]) -> None:
        self._used = used
        self._all = [self]

    def join(self, other: SharedLimit) -> None:
        """Share the limit with `other`, and with all that have joined it."""
        self._all = other._all
        self._all.append(self)

    def leave(self) -> None:
        """Undo `join`."""
        self._all.remove(self)
        self._all = [self]

    def part_of(self, limit: int) -> int:
        """Return how much of the node's `limit` this partition may use now."""
        others = [used for each in self._all if each is not self and (used := each._used())]
        return max(limit - sum(others), -(-limit // (len(others) + 1)))


class SharedCount(SharedLimit):
    """A `SharedLimit` whose owner counts its use in `used`."""

    def __init__(self) -> None:
        super().__init__(lambda: self.used)
        self.used = 0
