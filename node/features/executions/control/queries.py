"""What is asked about one execution under way, and done to it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.cluster.rpc.queries import Mutation, OnceKey, Query
from node.coordinator.engine import ExecutionView
from node.coordinator.leader.operations.forks import forecast
from node.coordinator.operations import ExecutionExplanation, ForkOperation, ForkPreview, Operation
from node.errors import Conflict

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ExplainExecution(Query[ExecutionExplanation], frozen=True):
    """Why each of its steps does not go on, and what would change it; as the leader knows it now."""

    method = "engine.why"
    asked_by = "any node"
    execution_id: str

    async def execute(self, leader: Coordinator) -> ExecutionExplanation:
        return await leader.why(self.execution_id)


class ForecastFork(Query[ForkPreview], frozen=True):
    """What this fork would keep and run. From feature level 15 on."""

    method = "engine.fork"
    asked_by = "any node"
    execution_id: str
    operation: ForkOperation

    async def execute(self, leader: Coordinator) -> ForkPreview:
        return await forecast(leader, self.execution_id, self.operation)


class CancelExecution(Mutation[ExecutionView], frozen=True, tag=1):
    """Answered when `cancelling` (or a terminal state) is durable. NotFound, Conflict when it has ended."""

    asked_by = "any node"
    execution_id: str
    reason: str = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ExecutionView:
        try:
            return await leader.cancel(self.execution_id, reason=self.reason)
        except Conflict:
            if in_doubt:
                view = await leader.view_of(self.execution_id)
                if view.status == "cancelled":
                    return view
            raise


class OperateOnExecution(Mutation[ExecutionView], frozen=True, tag=30):
    """Carry out what an operator asks. See Coordinator.operate."""

    asked_by = "any node"
    execution_id: str
    operation: Operation
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ExecutionView:
        return await leader.operate(self.execution_id, self.operation, key=self.key)
