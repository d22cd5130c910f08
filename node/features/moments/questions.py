"""What is asked of an execution's recording. All raise NotFound, NotRecorded, RequestInvalid and Overloaded, and are
asked from feature level 15 on. `at` None: the last event that can be shown."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.questions import Question
from node.coordinator.replay.answers import Evaluated, Moment
from node.coordinator.replay.evaluating import Evaluate, FindFirst
from node.coordinator.replay.moment import ShowMoment
from node.coordinator.replay.origins.job import FindOrigin
from node.coordinator.replay.origins.lines import Origin
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class MomentFound(Struct, frozen=True, array_like=True):
    """`masked`, here and below: the masks that have stood for values in what was computed. `on_record`: the
    rows and classes of marked values that went into it, which need no second record."""

    moment: Moment
    masked: list[str]
    on_record: list[tuple[Plain, str]]


class ValueFound(Struct, frozen=True, array_like=True):
    """Of an expression."""

    evaluated: Evaluated
    masked: list[str]
    on_record: list[tuple[Plain, str]]


class OriginFound(Struct, frozen=True, array_like=True):
    """Of an expression's value."""

    origin: Origin
    masked: list[str]
    on_record: list[tuple[Plain, str]]


class GetMoment(Question[MomentFound], frozen=True, tag=1):
    """The execution after an event."""

    method = "engine.moments"
    asked_by = "any node"
    execution_id: str
    at: int | None
    path: tuple[int, ...] | None
    step: str | None

    async def answer(self, leader: Coordinator) -> MomentFound:
        job = ShowMoment(self.execution_id, self.at, self.path, self.step)
        return MomentFound(*await leader.replays.compute(job, until=self.at))


class GetValue(Question[ValueFound], frozen=True, tag=2):
    """What an expression gives then. `first`: at the first event from then on at which it holds."""

    method = "engine.moments"
    asked_by = "any node"
    execution_id: str
    expression: str
    at: int | None
    path: tuple[int, ...] | None
    step: str | None
    first: bool

    async def answer(self, leader: Coordinator) -> ValueFound:
        kind = FindFirst if self.first else Evaluate
        job = kind(self.execution_id, self.expression, self.at, self.path, self.step)
        return ValueFound(*await leader.replays.compute(job, until=None if self.first else self.at))


class GetOrigin(Question[OriginFound], frozen=True, tag=3):
    """Where that value came from."""

    method = "engine.moments"
    asked_by = "any node"
    execution_id: str
    expression: str
    at: int | None
    path: tuple[int, ...] | None
    step: str | None

    async def answer(self, leader: Coordinator) -> OriginFound:
        job = FindOrigin(self.execution_id, self.expression, self.at, self.path, self.step)
        return OriginFound(*await leader.replays.compute(job, until=self.at))
