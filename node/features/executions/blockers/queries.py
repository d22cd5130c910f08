"""The query that asks the leader for the current blockers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.rpc.queries import Query
from node.features.executions.blockers.conditions import (
    add_capacity_limits,
    add_denied_triggers,
    add_paused_and_exhausted,
)
from node.features.executions.blockers.report import BlockerReport, Blockers
from node.features.executions.blockers.waiting_executions import add_waiting_executions

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ListBlockers(Query[Blockers], frozen=True):
    """Returns the blockers that the caller may see."""

    method = "engine.blockers"
    allowed_callers = "any node"
    is_cross_region = True

    async def execute(self, leader: Coordinator) -> Blockers:
        report = BlockerReport(leader)
        add_capacity_limits(report, leader)
        await add_paused_and_exhausted(report, leader)
        await add_denied_triggers(report, leader)
        await add_waiting_executions(report, leader)
        return report.result()
