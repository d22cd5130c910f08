"""The leader's background work: analyzing workflows, running experiments and fetching typical durations."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Self

from node.api.shared.analytics import AnalyticsQueryService
from node.cluster.background import BackgroundService, NodeContext
from node.errors import Unavailable
from node.features.optimizer.estimates.service import DurationFetcher
from node.features.optimizer.manager import OptimizerManager
from node.features.optimizer.rows import EXPERIMENT_OUTCOMES
from node.features.optimizer.rules import KINDS
from node.features.optimizer.spare_cpu import cpu_is_available
from node.features.optimizer.state import SUGGESTIONS


class OptimizerService(BackgroundService):
    """Runs the optimizer's background tasks on one node."""

    skip_on_witness = True

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """Create the service.

        Features are created in `stable_id` order, so the analytics service already exists if the node has one.
        """
        manager = None
        if node.coordinator is not None:
            with suppress(Unavailable):  # `optimizer_of` reports what is missing.
                manager = OptimizerManager(
                    node.coordinator, node.service(AnalyticsQueryService), cpu_is_available
                )
        return cls(manager, DurationFetcher.of(node))

    def __init__(self, manager: OptimizerManager | None, estimates: DurationFetcher) -> None:
        self.manager = manager
        self._estimates = estimates

    async def run(self) -> None:
        """Run the manager and the duration fetcher until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            if self.manager is not None:
                tasks.create_task(self.manager.run(), name="optimizing.office")
            await self._estimates.run()

    async def close(self) -> None:
        """Cancel the manager's tasks."""
        if self.manager is not None:
            await self.manager.close()

    def figures(self) -> Mapping[str, Any]:
        """Return the metric values. Every counter starts at 0, or `increase()` would miss its first increment."""
        if self.manager is None:
            return {}
        counts, table = self.manager.counts, SUGGESTIONS.of(self.manager.leader.state)
        return {
            **self._estimates.figures(),
            "looks_total": counts["looks_total"],
            "put_off_total": counts["put_off_total"],
            "faults_total": {kind: counts[f"fault.{kind}"] for kind in KINDS},
            "outcomes_total": {outcome: counts[f"outcome.{outcome}"] for outcome in EXPERIMENT_OUTCOMES},
            "trying": len(table.with_experiment),
        }
