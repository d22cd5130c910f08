"""What is asked of a trial on a sample. From feature level 16 on."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.questions import Question
from node.values.fields import BigValue, Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class VerdictFound(Struct, frozen=True, array_like=True):
    """`on_record`: the rows and classes of marked values that went into it, which need no second record."""

    outcome: BigValue
    on_record: list[tuple[Plain, str]]


class GetVerdict(Question[VerdictFound], frozen=True):
    """Of one that has ended. Raises NotFound, NotRecorded, Forbidden and Overloaded."""

    method = "engine.verdict"
    asked_by = "any node"
    execution_id: str

    async def answer(self, leader: Coordinator) -> VerdictFound:
        from node.sampling.judging import JudgeTrial  # most nodes never judge one

        outcome, _, on_record = await leader.replays.compute(JudgeTrial(self.execution_id))
        return VerdictFound(outcome, on_record)
