"""Finds the writes that an execution would send next, which the old cluster may have sent after the backup."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated

from msgspec import Struct

from node.coordinator.interface.executions import Program
from node.coordinator.interface.state import Execution, Gate, Stage, State, scopes_of
from node.json_fields import Doc, NullIfEmpty, Timestamp


class PendingWrites(Struct, frozen=True, array_like=True):
    """An execution that will send a write once the cluster is resumed."""

    id: str
    tenant: str
    workflow_id: NullIfEmpty[str]
    created_at: Timestamp
    steps: Annotated[
        list[str],
        Doc(
            "The first write or sub-workflow on each remaining path. For a workflow function, all of its writes."
        ),
    ]


def pending_writes_of(state: State, x: Execution) -> PendingWrites | None:
    """Return the execution's next writes, or None if it has none or will stay paused.

    Waits and reads are looked through, because the old cluster may have passed them.
    """
    if x.paused is not None:
        return None
    program = state.definitions[x.plan].program
    found = _first_writes(program, list(_next_segments(program, x))) or _first_writes(
        program, list(_cleanup_segments(program, x))
    )
    steps = [program.last_steps[segment] for segment in found]
    return PendingWrites(x.id, x.tenant, x.workflow_id, x.created_at, steps) if steps else None


def _next_segments(program: Program, x: Execution) -> Iterator[int]:
    if x.gate != Gate.OPEN:
        yield from program.roots[0]
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            if attempt.stage == Stage.CHILD:  # The child has its own entry.
                yield from (edge.target for edge in program.edges_out[attempt.segment])
            elif attempt.stage != Stage.DEAD:
                yield attempt.segment


def _cleanup_segments(program: Program, x: Execution) -> Iterator[int]:
    """Yield the first segments of the `finally` steps and the compensations, which an overdue timeout would run."""
    if (saga := x.saga) is None:
        return
    due = {each.step for each in saga.entries()}
    for body in program.handlers:
        undoes = program.bodies[body].undoes
        if not saga.finally_status if undoes is None else program.plan.step_ids[undoes] in due:
            yield from program.roots.get(body, ())


def _first_writes(program: Program, pending: list[int]) -> list[int]:
    """Follow the edges and loop bodies from the `pending` segments, and return the first write on each path."""
    seen, found = set[int](), []
    while pending:
        if (segment := pending.pop()) in seen:
            continue
        seen.add(segment)
        if program.writes[segment] or program.last_types[segment] == "sub_workflow":
            found.append(segment)
            continue
        pending += [edge.target for edge in program.edges_out[segment]]
        if (body := program.segments[segment].body) is not None:
            pending += program.roots.get(body, ())
    return sorted(found)
