"""Finds the writes that an execution can still send, which the old cluster may have sent after the backup."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Annotated

from msgspec import Struct

from node.coordinator.state.executions.execution import Execution, Gate, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.state import State
from node.schema.json_fields import Doc, NullIfEmpty, Timestamp


class PendingWrites(Struct, frozen=True, array_like=True):
    """An execution that will send a write once the cluster is resumed."""

    id: str
    tenant: str
    workflow_id: NullIfEmpty[str]
    created_at: Timestamp
    steps: Annotated[
        list[str], Doc("Every write and sub-workflow that it can still reach, including compensations.")
    ]
    started_during_pause: Annotated[
        bool,
        Doc("The start may be a redelivery that the old cluster has handled under other idempotency keys."),
    ] = False


def pending_writes_of(state: State, x: Execution) -> PendingWrites | None:
    """Return the writes that the execution can still reach, or None if it has none or will stay paused."""
    if x.paused is not None or (pause := state.pause.get(1)) is None:
        return None
    program = state.definitions[x.plan].program
    ahead = _reachable(program, _next_segments(program, x))
    cleanup = _reachable(program, _cleanup_segments(program, x, ahead)) - ahead
    steps = [step for segment in (*sorted(ahead), *sorted(cleanup)) for step in _writes_in(program, segment)]
    if not steps:
        return None
    return PendingWrites(x.id, x.tenant, x.workflow_id, x.created_at, steps, x.created_at > pause.since)


def _writes_in(program: Program, segment: int) -> Iterator[str]:
    """Yield the sub-workflow step that starts the segment, or the write that ends it."""
    if program.plan.step_types[program.segments[segment].steps[0]] == "sub_workflow":
        yield program.first_steps[segment]
    elif program.writes[segment]:
        yield program.last_steps[segment]


def _next_segments(program: Program, x: Execution) -> Iterator[int]:
    if x.gate != Gate.OPEN:
        yield from program.roots[0]
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            if attempt.stage == Stage.CHILD:  # The child has its own entry.
                yield from (edge.target for edge in program.edges_out[attempt.segment])
            elif attempt.stage != Stage.DEAD:
                yield attempt.segment


def _cleanup_segments(program: Program, x: Execution, ahead: set[int]) -> Iterator[int]:
    """Yield the first segments of the `finally` steps, and of the compensations of past steps and those `ahead`."""
    saga = x.saga
    due = {program.last_steps[segment] for segment in ahead}
    due.update(each.step for each in (saga.entries() if saga is not None else ()))
    has_ended = saga is not None and saga.finally_status
    for body in program.handlers:
        undoes = program.bodies[body].undoes
        if not has_ended if undoes is None else program.plan.step_ids[undoes] in due:
            yield from program.roots.get(body, ())


def _reachable(program: Program, first: Iterable[int]) -> set[int]:
    """Return the segments that edges and loop bodies lead to from the `first` ones, including those."""
    seen, pending = set[int](), list(first)
    while pending:
        if (segment := pending.pop()) in seen:
            continue
        seen.add(segment)
        pending += [edge.target for edge in program.edges_out[segment]]
        if (body := program.segments[segment].body) is not None:
            pending += program.roots.get(body, ())
    return seen
