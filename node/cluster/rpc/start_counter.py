"""Counts, on the leader, the execution starts that users send to each node. A `VoterPolicy` can use them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from node.cluster.interfaces import ExecutionStarter
from node.coordinator.engine import ExecutionView, StartRequest
from node.errors import ThaiyyalError


class StartCounter:
    """Counts starts per node since this process started. Used only on nodes that have a region and can lead."""

    def __init__(self, node_id: str) -> None:
        self._node_id = node_id
        self._totals: Counter[str] = Counter()

    def count_local(self, starts: int) -> None:
        """Count starts that were submitted to this node's engine."""
        self._totals[self._node_id] += starts

    def count_forwarded(self, node_id: str, starts: int) -> None:
        """Count starts that `node_id` forwarded to this leader."""
        if node_id != self._node_id:
            self._totals[node_id] += starts

    def uncounted(self, start: ExecutionStarter) -> ExecutionStarter:
        """Wrap `start` so that it is not counted. Triggers use this, because they always run where the leader is."""

        async def start_uncounted(
            requests: Sequence[StartRequest], *, wait_s: float = 0.0
        ) -> list[ExecutionView | ThaiyyalError]:
            self.count_local(-len(requests))
            return await start(requests, wait_s=wait_s)

        return start_uncounted

    def by_region(self, regions: dict[str, str]) -> Counter[str]:
        """Return the totals per region, given each member's region. Counts of former members are discarded."""
        self._totals = Counter({id: total for id, total in self._totals.items() if id in regions})
        found: Counter[str] = Counter()
        for id, total in self._totals.items():
            found[regions[id]] += total
        return found
