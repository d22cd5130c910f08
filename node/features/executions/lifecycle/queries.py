"""The leader query for execution data that `Engine.get` does not return."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.coordinator.engine import ExecutionView
from node.values.fields import BigValue

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ExecutionWithInputs(Struct, frozen=True, array_like=True):
    """An execution and its inputs in one response, so that one audit record covers everything that was read."""

    view: ExecutionView
    inputs: BigValue | None


class GetExecutionWithInputs(Query[ExecutionWithInputs], frozen=True):
    """Returns an execution with its inputs. Raises `NotFound`."""

    method = "engine.inputs"
    allowed_callers = "any node"
    allows_local_read = True
    execution_id: str
    steps: bool = False

    async def execute(self, leader: Coordinator) -> ExecutionWithInputs:
        x, plan = await leader.executions.live_or_ended(self.execution_id)
        if x.status and self.steps:  # `get` would decode its record again.
            return ExecutionWithInputs(await leader.executions.view_with_steps(x, plan), x.context)
        return ExecutionWithInputs(
            await leader.executions.get(self.execution_id, steps=self.steps, stale=True), x.context
        )
