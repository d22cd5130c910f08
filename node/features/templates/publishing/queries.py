"""Leader queries for publishing a template."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.features.debugging.recordings.process.pool import RecordingJobPool
from node.values.fields import BigValue

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ExecutionSampleResponse(Struct, frozen=True, array_like=True):
    """An encoded sample. It contains no classified values."""

    drawn: BigValue


class GetExecutionSample(Query[ExecutionSampleResponse], frozen=True):
    """Builds a sample from an execution.

    Raises `NotFound`, `NotRecorded`, `Conflict`, `TooLarge`, `Forbidden` or `Overloaded`.
    """

    method = "engine.drawn_sample"
    allowed_callers = "any node"
    execution_id: str

    async def execute(self, leader: Coordinator) -> ExecutionSampleResponse:
        # lazy: most nodes never need it
        from node.features.templates.publishing.sample_job import BuildExecutionSample

        encoded, _, _ = await leader.singleton(RecordingJobPool).compute(
            BuildExecutionSample(self.execution_id)
        )
        return ExecutionSampleResponse(encoded)
