"""What is asked of an execution's recording. All raise NotFound, NotRecorded, RequestInvalid and Overloaded, and are
asked from feature level 15 on. `at` None: the last event that can be shown."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.coordinator.replay.evaluation import EvaluateJob, FindFirstEventJob
from node.coordinator.replay.lineage.job import LineageJob
from node.coordinator.replay.lineage.lines import ValueLineage
from node.coordinator.replay.responses import EvaluationResult, StateAtEvent
from node.coordinator.replay.state_at_event import StateAtEventJob
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class StateAtEventResponse(Struct, frozen=True, array_like=True):
    """`masked`, here and below: the masks that have stood for values in what was computed. `on_record`: the
    rows and classes of marked values that went into it, which need no second record."""

    moment: StateAtEvent
    masked: list[str]
    on_record: list[tuple[Plain, str]]


class EvaluationResponse(Struct, frozen=True, array_like=True):
    """Of an expression."""

    evaluated: EvaluationResult
    masked: list[str]
    on_record: list[tuple[Plain, str]]


class ValueLineageResponse(Struct, frozen=True, array_like=True):
    """Of an expression's value."""

    origin: ValueLineage
    masked: list[str]
    on_record: list[tuple[Plain, str]]


class GetStateAtEvent(Query[StateAtEventResponse], frozen=True, tag=1):
    """The execution after an event."""

    method = "engine.moments"
    asked_by = "any node"
    execution_id: str
    at: int | None
    path: tuple[int, ...] | None
    step: str | None

    async def execute(self, leader: Coordinator) -> StateAtEventResponse:
        job = StateAtEventJob(self.execution_id, self.at, self.path, self.step)
        return StateAtEventResponse(*await leader.replays.compute(job, until=self.at))


class EvaluateAtEvent(Query[EvaluationResponse], frozen=True, tag=2):
    """What an expression gives then. `first`: at the first event from then on at which it holds."""

    method = "engine.moments"
    asked_by = "any node"
    execution_id: str
    expression: str
    at: int | None
    path: tuple[int, ...] | None
    step: str | None
    first: bool

    async def execute(self, leader: Coordinator) -> EvaluationResponse:
        kind = FindFirstEventJob if self.first else EvaluateJob
        job = kind(self.execution_id, self.expression, self.at, self.path, self.step)
        return EvaluationResponse(*await leader.replays.compute(job, until=None if self.first else self.at))


class GetValueLineage(Query[ValueLineageResponse], frozen=True, tag=3):
    """Where that value came from."""

    method = "engine.moments"
    asked_by = "any node"
    execution_id: str
    expression: str
    at: int | None
    path: tuple[int, ...] | None
    step: str | None

    async def execute(self, leader: Coordinator) -> ValueLineageResponse:
        job = LineageJob(self.execution_id, self.expression, self.at, self.path, self.step)
        return ValueLineageResponse(*await leader.replays.compute(job, until=self.at))
