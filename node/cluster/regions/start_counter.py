"""At which nodes people's starts arrive, as the leader sees it: `home.py` goes by that."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

from node.coordinator.engine import ExecutionView, StartRequest
from node.errors import ThaiyyalError

if TYPE_CHECKING:
    from node.cluster.background import ExecutionStarter


class StartCounter:
    """Counts since this node has started. Only a node that has a region and may lead keeps them."""

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id
        self._totals: Counter[str] = Counter()

    def count_local(self, starts: int) -> None:
        """They were given to this node's engine."""
        self._totals[self._node_id] += starts

    def count_forwarded(self, node_id: str, starts: int) -> None:
        """`node_id` has sent them to this leader."""
        if node_id != self._node_id:
            self._totals[node_id] += starts

    def uncounted(self, start: ExecutionStarter) -> ExecutionStarter:
        """For what a node starts by itself: schedules and triggers are wherever the leader is."""

        async def start_uncounted(
            requests: Sequence[StartRequest], *, wait_s: float = 0.0
        ) -> list[ExecutionView | ThaiyyalError]:
            self.count_local(-len(requests))
            return await start(requests, wait_s=wait_s)

        return start_uncounted

    def by_region(self, regions: dict[str, str]) -> Counter[str]:
        """`regions`: of each member. Who is none any more is forgotten."""
        self._totals = Counter({id: total for id, total in self._totals.items() if id in regions})
        found: Counter[str] = Counter()
        for id, total in self._totals.items():
            found[regions[id]] += total
        return found
