"""The cost feature's background service, which works on the leader."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final, Self

from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.coordinator import Coordinator
from node.coordinator.run.commands import CountNodeTime
from node.coordinator.state.cost.node_time import COUNT_EVERY_S
from node.errors import ThaiyyalError
from node.features.cost.budgets.monitor import BudgetMonitor
from node.system.beat import until_beat

CHECK_EVERY_S: Final = 10.0


class CostService(BackgroundService):
    """Periodically records the running time of nodes, and runs the budget monitor."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service for a node."""
        leader = node.coordinator
        return cls(leader, None if leader is None else BudgetMonitor(leader, node.start))

    def __init__(self, coordinator: Coordinator | None, budgets: BudgetMonitor | None = None) -> None:
        self._coordinator = coordinator
        self._budgets = budgets

    async def run(self) -> None:
        """Count node time and monitor budgets until cancelled."""
        if self._coordinator is None:
            await asyncio.Event().wait()
        async with asyncio.TaskGroup() as group:
            if self._budgets is not None:
                group.create_task(self._budgets.run(), name="cost.budgets")
            while True:
                await until_beat(CHECK_EVERY_S)
                with suppress(ThaiyyalError):  # The next check or the next leader retries.
                    await self.count_node_time_if_due()

    def figures(self) -> Mapping[str, Any]:
        """Return the budget metrics."""
        return self._budgets.metric_values() if self._budgets is not None else {}

    async def count_node_time_if_due(self) -> None:
        """Propose `CountNodeTime` if this node is the leader and a count is due. Raises the proposal's errors."""
        leader = self._coordinator
        if leader is None or not leader.is_leading:
            return
        if leader.cluster_clock.now() - leader.state.node_time.counted_at >= COUNT_EVERY_S:
            await leader.commands.propose(CountNodeTime())
