"""Registers the compensations of steps that have taken effect, and finds the writes that block them."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import chain

from node.coordinator.run.encoded_values import with_item
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Attempt, Execution, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import ChildLink, InDoubtWrite, place_key
from node.coordinator.state.executions.saga import Compensation, Saga
from node.coordinator.state.executions.scopes import results_visible_in, scope_at
from node.values.references import is_object


def register_compensation(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    *,
    result: bytes | None = None,
    child: str = "",
) -> None:
    """Register, or renew, the compensation of a step that has or may have taken effect. Most steps have none.

    `result` replaces a result that is not stored yet. `child` is a completed child that has compensations of its own.
    They run only if the step has no `undo`.
    """
    has_undo = attempt.segment in program.undo_of
    if (
        scope.inherited
        and attempt.segment in scope.inherited
        and scope.inherited[attempt.segment].has_taken_effect
    ):
        return
    if (has_undo or child) and scope.body not in program.handler_of:
        entry = _capture(x, program, scope, attempt, "" if has_undo else child)
        if has_undo and result is not None:
            entry.values[entry.step] = result
        add_compensation(t, x, place_key(entry.step, entry.path), entry)


def register_stopping_child(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, child: str
) -> None:
    """Make the cleanup wait for a child that is being cancelled, because the child's writes are the latest ones."""
    if x.saga is not None and scope.body not in program.handler_of:
        entry = _capture(x, program, scope, attempt, child)
        key = place_key(entry.step, entry.path)
        take_compensation(t, x, key)
        x.saga.stopping[key] = entry
        count_saga_bytes(t, x, entry.size)


def _capture(x: Execution, program: Program, scope: Scope, attempt: Attempt, child: str) -> Compensation:
    """Return a compensation with the values that will be gone when it runs: those of iterations, and edits."""
    segment, ids = attempt.segment, program.plan.step_ids
    entry = Compensation(program.first_steps[segment], scope.path, 0, child=child)
    entry.is_due = attempt.is_cancelled
    if segment not in program.undo_of:
        return entry
    if scope.body:
        needs = [step for step in needs_of(program, program.undo_of[segment]) if step not in x.outputs]
        entry.values = {
            ids[step]: value for step, value in results_visible_in(x, program, scope, needs).items()
        }
        entry.item = scope.item
    edited = attempt.edited or (attempt.stop.inputs.get(entry.step) if attempt.stop is not None else None)
    if edited is not None:
        source = program.paused_input_source(program.segments[segment].steps[0])
        if source == -1 and is_object(entry.item):
            entry.item = with_item(entry.item, edited)
        elif type(source) is int and source >= 0:
            entry.values[ids[source]] = edited
    return entry


def needs_of(program: Program, body: int) -> Iterator[int]:
    """Yield the steps whose results a body, or a loop in it, reads."""
    for segment in program.bodies[body].segments:
        yield from program.needs[segment]
        if (inner := program.segments[segment].body) is not None:
            yield from needs_of(program, inner)


def add_compensation(t: Transition, x: Execution, key: str, entry: Compensation) -> None:
    """Store a compensation as the latest one. It replaces any other under the same key."""
    saga = x.saga = x.saga or Saga()
    take_compensation(t, x, key)
    saga.registered += 1
    entry.number = saga.registered
    (saga.due if entry.is_due else saga.pending)[key] = entry
    count_saga_bytes(t, x, entry.size)


def take_compensation(t: Transition, x: Execution, key: str) -> Compensation | None:
    """Remove and return the compensation with this key, if it has not started."""
    saga = x.saga
    if saga is None:
        return None
    if key == saga.running_key and key in saga.stopping:  # The cleanup was waiting for this child.
        saga.running, saga.running_key = None, ""
        set_wait(x, saga, "")
    entry = saga.pending.pop(key, None) or saga.due.pop(key, None) or saga.stopping.pop(key, None)
    if entry is not None:
        count_saga_bytes(t, x, -entry.size)
    return entry


def make_due(saga: Saga, keys: Collection[str]) -> None:
    """Let these compensations run as soon as possible, including those of children that are still stopping."""
    for key in keys:
        if key in saga.stopping:
            saga.stopping[key].is_due = True
    moved = [(key, saga.pending.pop(key)) for key in keys if key in saga.pending]
    for _, entry in moved:
        entry.is_due = True
    latest = next(reversed(saga.due.values()), None)
    saga.due.update(sorted(moved, key=lambda each: each[1].number))
    if latest is not None and any(entry.number < latest.number for _, entry in moved):
        saga.due = dict(sorted(saga.due.items(), key=lambda each: each[1].number))


def count_saga_bytes(t: Transition, x: Execution, size: int) -> None:
    """Add `size`, which may be negative, to the bytes that the compensations hold."""
    assert x.saga is not None
    x.saga.size += size
    t.count_bytes(x, size)


def set_wait(x: Execution, saga: Saga, waits_for: str) -> None:
    """Set `Saga.waits_for`."""
    x.parked += bool(waits_for) - bool(saga.waits_for)
    saga.waits_for = waits_for


def blocking_writes(x: Execution, program: Program) -> Iterator[tuple[str, InDoubtWrite | ChildLink]]:
    """Yield the in-doubt writes, and the ended children with such writes, that a person has to resolve, by key.

    Writes that are still being retried do not block, and neither do those of handlers.
    """
    state, saga = x.retry_state, x.saga
    if state is None or saga is None:
        return
    children = (
        (key, link)
        for key, link in state.children.items()
        # A child that is about to be compensated asks for itself.
        if link.has_ended and link.may_be_in_doubt and not (key in saga.due and saga.due[key].child)
    )
    for key, write in chain[tuple[str, InDoubtWrite | ChildLink]](state.in_doubt.items(), children):
        if write.step not in program.plan.step_ids:  # A migration has removed the step.
            yield key, write
            continue
        segment = program.segment_of(program.plan.step_ids.index(write.step))
        policy, scope = program.policies[segment], scope_at(x, program, segment, write.path)
        is_safe = policy is not None and policy.undo_if_in_doubt and (key in saga.due or key in saga.pending)
        is_open = scope is not None and segment in scope.attempts
        if not (is_safe or is_open or program.scope_of[segment] in program.handler_of):
            yield key, write
