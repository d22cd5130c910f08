"""The leader queries and mutations that explain and control one execution."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.api.shared.writes.repeated import RetryCheck
from node.cluster.rpc.queries import Mutation, OnceKey, Query
from node.coordinator.engine import ExecutionView
from node.coordinator.operations import (
    ExecutionExplanation,
    ForkOperation,
    ForkPreview,
    Operation,
    ResolveOperation,
    ResumeOperation,
    RetryOperation,
    SkipOperation,
)
from node.errors import Conflict
from node.features.executions.control.forks import check_accepts_values, forecast, fork
from node.features.executions.explanations.why import explain_execution

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ExplainExecution(Query[ExecutionExplanation], frozen=True):
    """Explains why each step is waiting and how to unblock it, based on the leader's current state."""

    method = "engine.why"
    allowed_callers = "any node"
    execution_id: str

    async def execute(self, leader: Coordinator) -> ExecutionExplanation:
        return await explain_execution(leader, self.execution_id)


class ForecastFork(Query[ForkPreview], frozen=True):
    """Predicts which steps a fork would reuse and run.

    An operation without an id only runs `check_accepts_values`, and gets an empty preview.
    """

    method = "engine.fork"
    allowed_callers = "any node"
    execution_id: str
    operation: ForkOperation

    async def execute(self, leader: Coordinator) -> ForkPreview:
        if not self.operation.id:
            await check_accepts_values(leader, self.execution_id, self.operation)
            return ForkPreview(self.execution_id, None, [], [], [], {}, [])
        return await forecast(leader, self.execution_id, self.operation)


class CancelExecution(Mutation[ExecutionView], frozen=True, tag=1):
    """Cancels an execution, and returns once `cancelling` or a terminal status is durable.

    Raises `NotFound`, or `Conflict` if the execution has already ended.
    """

    allowed_callers = "any node"
    execution_id: str
    reason: str = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ExecutionView:
        try:
            return await leader.operations.cancel(self.execution_id, reason=self.reason)
        except Conflict:
            if in_doubt:
                view = await leader.executions.view_by_id(self.execution_id)
                if view.status == "cancelled":
                    return view
            raise


class OperateOnExecution(Mutation[ExecutionView], frozen=True, tag=30):
    """Performs an operator's action, such as a pause or retry."""

    allowed_callers = "any node"
    execution_id: str
    operation: Operation
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> ExecutionView:
        return await operate(leader, self.execution_id, self.operation, key=self.key)


async def operate(
    leader: Coordinator, execution_id: str, operation: Operation, *, key: str = ""
) -> ExecutionView:
    """Fork an execution, or apply any other operation with `OperationHandler.execute`."""
    if isinstance(operation, ForkOperation):
        return await fork(leader, execution_id, operation, key)
    check = None
    if isinstance(operation, ResumeOperation):
        check = RetryCheck(leader, resend_unknown=operation.resend_unknown, repeat_writes=None)
    elif isinstance(operation, ResolveOperation):
        check = RetryCheck(leader, skipped="" if operation.path else operation.step)
    elif isinstance(operation, RetryOperation | SkipOperation):
        check = RetryCheck(
            leader,
            resend_unknown=operation.resend_unknown,
            repeat_writes=operation.repeat_writes,
            skipped=operation.step if isinstance(operation, SkipOperation) and not operation.path else "",
        )
    return await leader.operations.execute(execution_id, operation, key=key, check=check)
