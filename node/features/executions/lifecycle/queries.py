"""What is asked about executions beside their state (`Engine.get`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.coordinator.engine import ExecutionView
from node.values.fields import BigValue

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ExecutionWithInputs(Struct, frozen=True, array_like=True):
    """In one answer: so one record tells of all that was seen."""

    view: ExecutionView
    inputs: BigValue | None


class GetExecutionWithInputs(Query[ExecutionWithInputs], frozen=True):
    """From feature level 8 on. Raises NotFound."""

    method = "engine.inputs"
    asked_by = "any node"
    is_near = True
    execution_id: str
    steps: bool = False

    async def execute(self, leader: Coordinator) -> ExecutionWithInputs:
        x, _ = await leader.live_or_ended(self.execution_id)
        return ExecutionWithInputs(
            await leader.get(self.execution_id, steps=self.steps, stale=True), x.context
        )
