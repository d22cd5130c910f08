"""What is asked of a trial on a sample. From feature level 16 on."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.values.fields import BigValue, Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class VerdictResponse(Struct, frozen=True, array_like=True):
    """`on_record`: the rows and classes of marked values that went into it, which need no second record."""

    outcome: BigValue
    on_record: list[tuple[Plain, str]]


class GetVerdict(Query[VerdictResponse], frozen=True):
    """Of one that has ended. Raises NotFound, NotRecorded, Forbidden and Overloaded."""

    method = "engine.verdict"
    asked_by = "any node"
    execution_id: str

    async def execute(self, leader: Coordinator) -> VerdictResponse:
        from node.features.editor.test_runs.sample_runs.recorded_verdict import (
            ComputeVerdict,  # most nodes never judge one
        )

        outcome, _, on_record = await leader.replays.compute(ComputeVerdict(self.execution_id))
        return VerdictResponse(outcome, on_record)
