"""What the leader does by itself: it has the time of nodes counted. The folders below have the rest."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final, Self

from node.beat import until_beat
from node.cluster.background import Around, Part
from node.coordinator.coordinator import Coordinator
from node.coordinator.run.commands import CountNodeTime
from node.coordinator.state.levels import COST_LEVEL
from node.coordinator.state.node_time import COUNT_EVERY_S
from node.errors import ThaiyyalError
from node.features.cost.budgets.watching import Watching

LOOK_S: Final = 10.0


class Counting(Part):
    """Of one node."""

    is_for_leading = True

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        leader = node.coordinator
        return cls(leader, None if leader is None else Watching(leader, node.start))

    def __init__(self, coordinator: Coordinator | None, budgets: Watching | None = None) -> None:
        self._coordinator = coordinator
        self._budgets = budgets

    async def run(self) -> None:
        """See Part."""
        if self._coordinator is None:
            await asyncio.Event().wait()
        async with asyncio.TaskGroup() as group:
            if self._budgets is not None:
                group.create_task(self._budgets.run(), name="cost.budgets")
            while True:
                await until_beat(LOOK_S)
                with suppress(ThaiyyalError):  # the next look, or the next leader, does it
                    await self.look()

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        return self._budgets.figures() if self._budgets is not None else {}

    async def look(self) -> None:
        """Raises what a proposal does."""
        leader = self._coordinator
        if leader is None or not leader.is_leading or leader.state.level < COST_LEVEL:
            return
        if leader.cluster_clock.now() - leader.state.node_time.counted_at >= COUNT_EVERY_S:
            await leader.propose(CountNodeTime())
