"""What is asked for a template that is being published. From feature level 16 on."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.values.fields import BigValue

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ExecutionSampleResponse(Struct, frozen=True, array_like=True):
    """It has no marked value."""

    drawn: BigValue


class GetExecutionSample(Query[ExecutionSampleResponse], frozen=True):
    """Raises NotFound, NotRecorded, Conflict, TooLarge, Forbidden and Overloaded."""

    method = "engine.drawn_sample"
    asked_by = "any node"
    execution_id: str

    async def execute(self, leader: Coordinator) -> ExecutionSampleResponse:
        from node.features.templates.publishing.sample_job import (
            BuildExecutionSample,  # most nodes never draw one
        )

        encoded, _, _ = await leader.replays.compute(BuildExecutionSample(self.execution_id))
        return ExecutionSampleResponse(encoded)
