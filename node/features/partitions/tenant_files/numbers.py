"""Gives a moving tenant's executions their numbers in the target partition."""

from __future__ import annotations

import asyncio
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable

from node.coordinator.leader.chunked_scan import scan_lazily
from node.coordinator.state.store import tenant_history
from node.errors import Unavailable
from node.features.partitions.moves.parts import Move
from node.features.partitions.tenant_files.state import ReserveNumbers


class ExecutionNumbers:
    """Maps the source's execution numbers to the target's, for one attempt of a move.

    The target's numbers are dense, because history is limited by a range of numbers. They keep the tenant's order.
    Only the number of a recording whose execution has been retried can be out of order.
    """

    def __init__(self, move: Move) -> None:
        self._move = move
        self._lock = asyncio.Lock()
        self._scanned_up_to = -1
        self._sources = array("q")  # sorted
        self._targets = array("q")
        self._stragglers: dict[int, int] = {}  # numbers that no scan has found
        self.assigned = array("q")
        """The source's numbers, in the order in which they were mapped."""

    def __contains__(self, number: int) -> bool:
        return self._find(number) is not None

    def __getitem__(self, number: int) -> int:
        """Return the target's number for one that was passed to `assign`. 0 stays 0."""
        found = self._find(number)
        assert found is not None, "assigned before it is used"
        return found

    def _find(self, number: int) -> int | None:
        at = bisect_left(self._sources, number)
        if at < len(self._sources) and self._sources[at] == number:
            return self._targets[at]
        return self._stragglers.get(number) if number else 0

    def floor(self, number: int) -> int:
        """Return the target's number of the tenant's last execution up to a number of the source, or 0."""
        at = bisect_right(self._sources, number)
        return self._targets[at - 1] if at else 0

    async def assign(self, numbers: Iterable[int]) -> None:
        """Reserve numbers in the target for those of the tenant's numbers that have none yet."""
        unknown = {number for number in numbers if number not in self}
        if unknown and max(unknown) > self._scanned_up_to:
            await self.assign_new()
        async with self._lock:
            if missed := sorted(number for number in unknown if number not in self):
                self._stragglers.update(zip(missed, await self._reserve(len(missed)), strict=True))
                self.assigned.extend(missed)

    async def assign_new(self) -> None:
        """Reserve numbers for all executions that the tenant has started since the last call."""
        async with self._lock:
            after, up_to = max(self._scanned_up_to, 0), self._move.leader.state.accepted
            found = await self._scan(after, up_to) if up_to > after else array("q")
            if found:
                self._targets.extend(await self._reserve(len(found)))
                self._sources += found
                self.assigned += found
            self._scanned_up_to = up_to

    async def _scan(self, after: int, up_to: int) -> array[int]:
        """Return the tenant's numbers in a range. Places are read in the order in which an execution passes them."""
        leader, tenant = self._move.leader, self._move.tenant
        if not leader.stores.is_complete:
            raise Unavailable("the leader is still copying its history from another voter; try again later")
        executions = leader.state.executions

        def awake() -> list[int]:
            return [x.number for x in executions.awake.values() if x.number > after and x.tenant == tenant]

        live = awake()
        sleeping = executions.sleeping.entries(lambda group: group.tenant == tenant, beyond=after)
        live += [each.number async for each in scan_lazily(sleeping)]
        live += awake()  # some may have woken meanwhile
        ended = [each.execution for each in leader.stores.all_ended_in_memory()]
        live += [x.number for x in ended if x.number > after and x.tenant == tenant]
        live.sort()
        found, done = array("q"), 0
        while True:
            page = await leader.stores.query_history(tenant_history.numbers_after, tenant, after)
            # Both lists are merged in slices, so that the event loop keeps running.
            end = bisect_right(live, page[-1]) if page else len(live)
            found.extend(sorted(number for number in {*page, *live[done:end]} if number <= up_to))
            if not page or page[-1] >= up_to:
                return found
            after, done = page[-1], end

    async def _reserve(self, count: int) -> range:
        first = int(await self._move.send(ReserveNumbers(self._move.ticket, count)))
        return range(first, first + count)


def execution_numbers(move: Move) -> ExecutionNumbers:
    """Return the mapping that all parts of this attempt share."""
    return move.singleton(ExecutionNumbers)
