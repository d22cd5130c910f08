"""Leader queries for test runs on a sample."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.features.debugging.recordings.process.pool import RecordingJobPool
from node.values.fields import BigValue, Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class VerdictResponse(Struct, frozen=True, array_like=True):
    """An encoded verdict.

    `on_record` lists the rows and data classes of the classified values that were read for it, which need not be
    audited again.
    """

    outcome: BigValue
    on_record: list[tuple[Plain, str]]


class GetVerdict(Query[VerdictResponse], frozen=True):
    """Returns the verdict of a finished sample run.

    Raises `NotFound`, `NotRecorded`, `Forbidden` or `Overloaded`.
    """

    method = "engine.verdict"
    allowed_callers = "any node"
    execution_id: str

    async def execute(self, leader: Coordinator) -> VerdictResponse:
        # lazy: most nodes never need it
        from node.features.editor.test_runs.sample_runs.recorded_verdict import ComputeVerdict

        outcome, _, on_record = await leader.singleton(RecordingJobPool).compute(
            ComputeVerdict(self.execution_id)
        )
        return VerdictResponse(outcome, on_record)
