"""What is asked for a template that is being published. From feature level 16 on."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.questions import Question
from node.values.fields import BigValue

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class SampleDrawn(Struct, frozen=True, array_like=True):
    """It has no marked value."""

    drawn: BigValue


class GetDrawnSample(Question[SampleDrawn], frozen=True):
    """Raises NotFound, NotRecorded, Conflict, TooLarge, Forbidden and Overloaded."""

    method = "engine.drawn_sample"
    asked_by = "any node"
    execution_id: str

    async def answer(self, leader: Coordinator) -> SampleDrawn:
        from node.features.templates.publishing.drawing import DrawSample  # most nodes never draw one

        drawn, _, _ = await leader.replays.compute(DrawSample(self.execution_id))
        return SampleDrawn(drawn)
