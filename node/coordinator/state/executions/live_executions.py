"""The live executions by ID, whether they are in memory or sleep on disk."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush, merge
from itertools import islice
from operator import attrgetter
from typing import Final

from node.coordinator.engine import ExecutionSummary
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.outline import ExecutionOutline
from node.coordinator.state.executions.sleep import SleepGroup
from node.coordinator.state.executions.sleeping_rows import GroupFilter, SleepingRows

_ABOVE_ALL: Final = 1 << 62
_number: Final = attrgetter("number")


def _all_groups(group: SleepGroup) -> bool:
    return True


class LiveExecutions(Mapping[str, Execution]):
    """A mapping of all live executions, in order of acceptance.

    Reading a sleeping execution leaves it asleep, and `State.before_change` wakes it. There can be millions, so do not
    iterate over the whole mapping. Use `awake` for executions that cannot sleep (see `is_only_waiting`), and `select`
    or `representatives` for the others.
    """

    __slots__ = ("_scans", "awake", "sleeping")

    def __init__(self) -> None:
        self.awake: dict[str, Execution] = {}
        """The executions in memory. Their set and their order differ between replicas."""
        self.sleeping = SleepingRows()
        self._scans: dict[object, tuple[int, list[tuple[int, str]]]] = {}

    def get(self, id: str) -> Execution | None:  # type: ignore[override]
        """Return a live execution, or None. Raises `StoreDamaged` if a sleeping one cannot be read."""
        x = self.awake.get(id)
        return self.sleeping.get(id) if x is None and self.sleeping.count else x

    def __getitem__(self, id: str) -> Execution:
        x = self.awake.get(id) or self.sleeping.get(id)
        if x is None:
            raise KeyError(id)
        return x

    def __contains__(self, id: object) -> bool:
        return id in self.awake or (self.sleeping.count > 0 and self.sleeping.get(str(id)) is not None)

    def __len__(self) -> int:
        return len(self.awake) + self.sleeping.count

    def __iter__(self) -> Iterator[str]:
        return (x.id for x in self.select())

    def __repr__(self) -> str:
        return f"LiveExecutions({self.awake!r}, {self.sleeping.count} sleeping)"

    def wake(self, x: Execution) -> None:
        """Move a sleeping execution into memory."""
        self.sleeping.wake(x)
        self.awake[x.id] = x
        for sign, pending in self._scans.values():  # They can no longer find its row.
            heappush(pending, (sign * x.number, x.id))

    def select(
        self,
        groups: GroupFilter = _all_groups,
        *,
        awake: Iterable[Execution] | None = None,
        tags: Sequence[int] = (),
        beyond: int = 0,
        newest_first: bool = False,
    ) -> Iterator[Execution]:
        """Yield the executions in memory and the sleeping ones of the selected groups, oldest first.

        `groups` and `tags` (see `SleepingRows.entries`) only avoid reading rows, and `awake` only narrows the
        executions in memory. Others may be yielded too, so the caller must check its condition on each execution.
        `beyond` is the number after which to start.

        The state may change between items. An execution that stays live throughout is yielded exactly once.
        """
        return self._scan(self.get, groups, awake, tags, beyond, newest_first=newest_first)

    def select_for_list(
        self,
        groups: GroupFilter,
        summarize: Callable[[Execution], ExecutionSummary],
        *,
        tags: Sequence[int],
        below: int,
    ) -> Iterator[Execution | ExecutionOutline]:
        """Yield executions like `select`, newest first, but only the outlines of sleeping ones."""

        def read(id: str) -> Execution | ExecutionOutline | None:
            return self.awake.get(id) or self.sleeping.outline(id, summarize)

        return self._scan(read, groups, None, tags, below, newest_first=True)

    def _scan[T: Execution | ExecutionOutline](
        self,
        read: Callable[[str], T | None],
        groups: GroupFilter,
        awake: Iterable[Execution] | None,
        tags: Sequence[int],
        beyond: int,
        *,
        newest_first: bool,
    ) -> Iterator[T]:
        sign = -1 if newest_first else 1
        beyond = beyond or newest_first * _ABOVE_ALL
        in_memory = sorted(self.awake.values() if awake is None else awake, key=_number, reverse=newest_first)
        first = bisect_right(in_memory, sign * beyond, key=lambda x: sign * x.number)
        entries = self.sleeping.entries(groups, tags=tags, beyond=beyond, newest_first=newest_first)
        known = merge(
            ((sign * x.number, x.id) for x in islice(in_memory, first, None)),
            ((sign * each.number, each.id) for each in entries),
            [(_ABOVE_ALL, "")],
        )
        position, scan, pending = sign * beyond, object(), list[tuple[int, str]]()
        self._scans[scan] = sign, pending
        try:
            for following in known:
                heappush(pending, following)
                while pending and pending[0] <= following:
                    key, id = heappop(pending)
                    if position < key < _ABOVE_ALL:
                        position = key
                        if (x := read(id)) is not None and sign * x.number == key:
                            yield x
        finally:
            del self._scans[scan]

    def representatives(self, groups: GroupFilter = _all_groups) -> list[tuple[Execution, int]]:
        """Return each execution in memory and one of each selected group, with the number that it stands for."""
        found = [(x, 1) for x in self.awake.values()]
        sleeping = self.sleeping
        return found + [
            (sleeping.first_of(group), count) for group, count in sleeping.groups() if groups(group)
        ]
