"""What the leader does by itself: it has the time of nodes counted. The folders below have the rest."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, Self

from node.beat import until_beat
from node.cluster.background import Around, Part
from node.coordinator.coordinator import Coordinator
from node.coordinator.run.commands import CountNodeTime
from node.coordinator.state.levels import COST_LEVEL
from node.coordinator.state.node_time import COUNT_EVERY_S
from node.errors import ThaiyyalError

LOOK_S: Final = 10.0


class Counting(Part):
    """Of one node."""

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        return cls(node.coordinator)

    def __init__(self, coordinator: Coordinator | None) -> None:
        self._coordinator = coordinator

    async def run(self) -> None:
        """See Part."""
        if self._coordinator is None:
            await asyncio.Event().wait()
        while True:
            await until_beat(LOOK_S)
            with suppress(ThaiyyalError):  # the next look, or the next leader, does it
                await self.look()

    async def look(self) -> None:
        """Raises what a proposal does."""
        leader = self._coordinator
        if leader is None or not leader.is_leading or leader.state.level < COST_LEVEL:
            return
        if leader.cluster_clock.now() - leader.state.node_time.counted_at >= COUNT_EVERY_S:
            await leader.propose(CountNodeTime())
