"""The queries on an execution's recording.

If `at` is None, the last event that can be shown is used. All raise `NotFound`, `NotRecorded`, `RequestInvalid` or
`Overloaded`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from msgspec import Struct

from node.api.shared.function_replays import FunctionReplayer, FunctionTask
from node.cluster.rpc.queries import Query
from node.coordinator.state.executions.execution import decode_execution
from node.features.debugging.recordings.evaluation import EvaluateJob, FindFirstEventJob
from node.features.debugging.recordings.function_at_event import FunctionAtEventJob
from node.features.debugging.recordings.lineage.job import LineageJob
from node.features.debugging.recordings.lineage.lines import ValueLineage
from node.features.debugging.recordings.process.pool import RecordingJobPool
from node.features.debugging.recordings.responses import EvaluationResult, StateAtEvent
from node.features.debugging.recordings.state_at_event import StateAtEventJob
from node.schema.json_fields import Count, Doc, NullIfEmpty, schema_name
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class StateAtEventResponse(Struct, frozen=True, array_like=True):
    """The state at an event.

    In all three responses, `masked` lists the masks that replaced values in the computation. `on_record` lists the
    (row, data class) pairs that are already recorded as read and need no second audit record.
    """

    moment: StateAtEvent
    masked: list[str]
    on_record: list[tuple[Plain, str]]


class EvaluationResponse(Struct, frozen=True, array_like=True):
    """The value of an expression."""

    evaluated: EvaluationResult
    masked: list[str]
    on_record: list[tuple[Plain, str]]


class ValueLineageResponse(Struct, frozen=True, array_like=True):
    """The lineage of an expression's value."""

    origin: ValueLineage
    masked: list[str]
    on_record: list[tuple[Plain, str]]


class GetStateAtEvent(Query[StateAtEventResponse], frozen=True, tag=1):
    """Returns the state of an execution after an event."""

    method = "engine.moments"
    allowed_callers = "any node"
    execution_id: str
    at: int | None
    path: tuple[int, ...] | None
    step: str | None
    lists_iterations: bool = False

    async def execute(self, leader: Coordinator) -> StateAtEventResponse:
        job = StateAtEventJob(self.execution_id, self.at, self.path, self.step, self.lists_iterations)
        return StateAtEventResponse(*await leader.singleton(RecordingJobPool).compute(job, until=self.at))


class EvaluateAtEvent(Query[EvaluationResponse], frozen=True, tag=2):
    """Evaluates an expression at an event. With `first`, finds the first event from there at which it is true."""

    method = "engine.moments"
    allowed_callers = "any node"
    execution_id: str
    expression: str
    at: int | None
    path: tuple[int, ...] | None
    step: str | None
    first: bool

    async def execute(self, leader: Coordinator) -> EvaluationResponse:
        kind = FindFirstEventJob if self.first else EvaluateJob
        job = kind(self.execution_id, self.expression, self.at, self.path, self.step)
        return EvaluationResponse(
            *await leader.singleton(RecordingJobPool).compute(job, until=None if self.first else self.at)
        )


class GetValueLineage(Query[ValueLineageResponse], frozen=True, tag=3):
    """Traces where an expression's value came from."""

    method = "engine.moments"
    allowed_callers = "any node"
    execution_id: str
    expression: str
    at: int | None
    path: tuple[int, ...] | None
    step: str | None

    async def execute(self, leader: Coordinator) -> ValueLineageResponse:
        job = LineageJob(self.execution_id, self.expression, self.at, self.path, self.step)
        return ValueLineageResponse(*await leader.singleton(RecordingJobPool).compute(job, until=self.at))


@schema_name("FunctionStack")
class FunctionStack(Struct, frozen=True, array_like=True):
    """The tasks of a workflow function after an event, once the function has received all results up to it."""

    at: Count
    outcome: Annotated[
        NullIfEmpty[str], Doc("`completed`, `failed` or `cancelled`; null while the function waits.")
    ]
    tasks: Annotated[list[FunctionTask], Doc("The function's own task, and then the others, oldest first.")]
    problem: Annotated[NullIfEmpty[str], Doc("Why the function could not be replayed; null if it could.")]
    masked: Annotated[list[str], Doc("The mask that replaced the local variables, if there is one.")]


class GetFunctionStack(Query[FunctionStack], frozen=True, tag=4):
    """Replays a workflow function up to an event. Also raises `Conflict`."""

    method = "engine.moments"
    allowed_callers = "any node"
    execution_id: str
    at: int | None

    async def execute(self, leader: Coordinator) -> FunctionStack:
        job = FunctionAtEventJob(self.execution_id, self.at)
        then, _, _ = await leader.singleton(RecordingJobPool).compute(job, until=self.at)
        if then.problem or (x := decode_execution(then.record)).calls is None:
            return FunctionStack(then.at, "", [], then.problem, [])
        found = await leader.singleton(FunctionReplayer).replay(x, then.definition, shows_tasks=True)
        problem = found.error.message if found.error else ""
        return FunctionStack(then.at, found.outcome, found.tasks, problem, [found.mask] if found.mask else [])
