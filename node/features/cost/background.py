"""What the leader does by itself: it has the time of nodes counted. The folders below have the rest."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final, Self

from node.beat import until_beat
from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.coordinator import Coordinator
from node.coordinator.run.commands import CountNodeTime
from node.coordinator.state.cost.node_time import COUNT_EVERY_S
from node.coordinator.state.feature_levels import COST_LEVEL
from node.errors import ThaiyyalError
from node.features.cost.budgets.monitor import BudgetMonitor

CHECK_EVERY_S: Final = 10.0


class CostService(BackgroundService):
    """Of one node."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """See Part."""
        leader = node.coordinator
        return cls(leader, None if leader is None else BudgetMonitor(leader, node.start))

    def __init__(self, coordinator: Coordinator | None, budgets: BudgetMonitor | None = None) -> None:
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
                await until_beat(CHECK_EVERY_S)
                with suppress(ThaiyyalError):  # the next look, or the next leader, does it
                    await self.count_node_time_if_due()

    def figures(self) -> Mapping[str, Any]:
        """See Part."""
        return self._budgets.metric_values() if self._budgets is not None else {}

    async def count_node_time_if_due(self) -> None:
        """Raises what a proposal does."""
        leader = self._coordinator
        if leader is None or not leader.is_leading or leader.state.level < COST_LEVEL:
            return
        if leader.cluster_clock.now() - leader.state.node_time.counted_at >= COUNT_EVERY_S:
            await leader.propose(CountNodeTime())
