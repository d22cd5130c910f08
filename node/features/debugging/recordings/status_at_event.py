"""Computes the status of an execution and its steps after one event, as a regular `ExecutionView`. Pure.

After the last event of a move, this is the state that the move left. In the middle of a move, the state is assembled
from the journal up to the event. Each task uses its attempt from before or after the move, depending on whether its
events have been emitted.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import NamedTuple

from msgspec.structs import replace

from node.coordinator.engine import ExecutionEvent, ExecutionView, StepView
from node.coordinator.state.executions.execution import Attempt, BreakpointStop, Execution, LoopBody, Stage
from node.coordinator.state.executions.journal import (
    EntryKind,
    JournalEntry,
    operation_of,
    steps_of,
    timings_of,
)
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scopes_of
from node.features.debugging.recordings.incremental_views import view_with_steps
from node.features.debugging.recordings.ledger import Path
from node.features.debugging.recordings.timeline import Timeline
from node.language.messages import BREAKPOINT

_Attempts = dict[tuple[int, Path], Attempt]
"""Attempts by segment and path."""


class StatusAtEvent(NamedTuple):
    """The execution's view and its unread signals. For an ended execution, these are the signals it never read."""

    view: ExecutionView
    signals: dict[str, list[bytes]]


def compute_status_at(timeline: Timeline, seq: int, outputs: dict[int, bytes]) -> StatusAtEvent:
    """Return the status after event `seq`. `outputs` holds the results of the root scope at that event."""
    number, event = timeline.turn_of(seq), timeline.events[seq - 1]
    turn = timeline.turns[number]
    before = None
    # otherwise it was migrated
    if number and timeline.turns[number - 1].base.definition is turn.base.definition:
        before = _copy(timeline.after(number - 1))
    settled = timeline.settled_after(number)
    x, program = timeline.after(settled), timeline.turns[settled].base.definition.program
    is_mid_move = seq < turn.last
    signals = before.signals if before is not None and (is_mid_move or x.status) else x.signals
    if is_mid_move:
        x = _state_mid_move(timeline, seq, before, x, program)
    view = view_with_steps(timeline, replace(x, outputs=outputs), program.plan)
    # the events for the next steps are still to come
    is_between = is_mid_move and event.type != "step_dead_lettered"
    if (view.status == "queued" and not x.gate) or (view.status == "waiting" and is_between):
        view = replace(view, status="running" if seq > 1 else "queued")
    if event.type == "step_started":
        view = replace(view, steps=_with_running(view.steps or [], event, program))
    return StatusAtEvent(view, {name: list(values) for name, values in (signals or {}).items()})


def _copy(x: Execution) -> Execution:
    """Copy the parts of the execution that this module reads and that the next move modifies in place."""
    scopes = {key: replace(body, attempts=_copies(body.attempts)) for key, body in (x.scopes or {}).items()}
    signals = {name: list(values) for name, values in (x.signals or {}).items()}
    return replace(x, attempts=_copies(x.attempts), scopes=scopes, signals=signals)


def _copies(attempts: dict[int, Attempt]) -> dict[int, Attempt]:
    return {segment: replace(attempt) for segment, attempt in attempts.items()}


def _attempts_of(x: Execution) -> _Attempts:
    return {(at, scope.path): attempt for scope in scopes_of(x) for at, attempt in scope.attempts.items()}


def _state_mid_move(
    timeline: Timeline, seq: int, before: Execution | None, after: Execution, program: Program
) -> Execution:
    """Assemble the state after an event that is not the last of its move. The result is valid only for a view."""
    number = timeline.turn_of(seq)
    turn, at = timeline.turns[number], bisect_left(timeline.entry_ends, seq)
    since = timeline.turns[number - 1].entries if number else 0
    journal = after.journal[: at + 1]
    emitted = {_task_of(entry, program): entry for entry in journal[since:]}
    pending = {_task_of(entry, program) for entry in after.journal[at + 1 :]}
    new = _attempts_of(after)
    old = (
        _attempts_of(before)
        if before is not None
        else {key: new[key] for key in new.keys() - pending if number}
    )
    attempts = {key: attempt for key, attempt in old.items() if key not in emitted}
    for key, entry in emitted.items():
        attempt = new.get(key)
        is_inherited_loop = entry.kind == EntryKind.LOOP and not number  # a fork retains the loop's rounds
        if is_inherited_loop or (attempt is None and key in pending):
            attempt = _transient_attempt(entry) or old.get(key)
        if attempt is not None:
            attempts[key] = attempt
    if seq < timeline.entry_ends[at]:
        waited = old.get(_task_of(journal[at], program))
        events = timeline.events[timeline.entry_ends[at - 1] if at else 0 : seq]
        journal[at] = _truncate_entry(journal[at], events, waited, program)
        attempts.pop(_task_of(journal[at], program), None)
    by_scope: dict[tuple[int, Path], dict[int, Attempt]] = {}
    for (segment, path), attempt in sorted(attempts.items(), key=lambda item: item[0]):
        by_scope.setdefault((program.scope_of[segment], path), {})[segment] = attempt
    root = by_scope.pop((0, ()), {})
    bodies = ((before and before.scopes) or {}) | (after.scopes or {})
    scopes = {key: _with_attempts(bodies.get(key) or _blank(*key), each) for key, each in by_scope.items()}
    is_live = before is not None and not before.status
    earlier = before if before is not None and is_live else after
    is_cancelling = any(entry.kind == EntryKind.CANCELLING for entry in journal[since:])
    upcoming = {event.type for event in timeline.events[seq : turn.last]}
    return replace(
        _with_attempts(after, root),
        journal=journal,
        scopes=scopes,
        active=sum([attempt.stage == Stage.ACTIVE for attempt in attempts.values()]),
        status="",
        finished_at=0.0,
        ending="cancelled" if is_cancelling else earlier.ending,
        error=earlier.error if is_live else None,
        paused=after.paused
        if upcoming.isdisjoint(("execution_paused", "execution_resumed"))
        else earlier.paused,
    )


def _blank(body: int, path: Path) -> LoopBody:
    return LoopBody(body, path, bytearray(), 0, {}, {}, {}, None)


def _with_attempts[S: (Execution, LoopBody)](scope: S, attempts: dict[int, Attempt]) -> S:
    """Return the scope with these attempts. A fork's inherited loop result is hidden while its rounds are emitted."""
    loops = {segment for segment, attempt in attempts.items() if attempt.stage == Stage.LOOP}
    fork_progress = scope.inherited and {at: each for at, each in scope.inherited.items() if at not in loops}
    return replace(scope, attempts=attempts, inherited=fork_progress)


def _transient_attempt(entry: JournalEntry) -> Attempt | None:
    """Reconstruct from a journal entry an attempt that ends within the same move."""
    if entry.kind == EntryKind.SCHEDULED:
        return Attempt(entry.segment, failures=entry.attempt - 1)
    if entry.kind == EntryKind.LOOP:
        return Attempt(entry.segment, stage=Stage.LOOP)
    if entry.kind == EntryKind.WAITING:
        kind, _, name = (entry.text or "").partition(" ")
        if kind == BREAKPOINT and entry.steps:
            return Attempt(
                entry.segment, stage=Stage.BREAKPOINT, stop=BreakpointStop(entry.steps[0][1], (name,))
            )
        stage = {"signal": Stage.SIGNAL, "child": Stage.CHILD}.get(kind, Stage.TIMER)
        return Attempt(entry.segment, stage=stage, name=name)
    return None


def _task_of(entry: JournalEntry, program: Program) -> tuple[int, Path]:
    """Return the segment that an entry refers to (or -1), and its path."""
    if entry.kind == EntryKind.OPERATION:
        about, ids = operation_of(entry), program.plan.step_ids
        if about["event"] == "step_skipped" and about["step"] in ids:
            return program.segment_of(ids.index(about["step"])), entry.path
    return entry.segment, entry.path


def _truncate_entry(
    entry: JournalEntry, events: list[ExecutionEvent], waited: Attempt | None, program: Program
) -> JournalEntry:
    """Return a copy of the entry that covers only `events`, which are its first events."""
    if entry.kind == EntryKind.ACCEPTED:
        return entry
    ended = {event.step for event in events if event.type in ("step_completed", "step_skipped")}
    steps = tuple([each for each in steps_of(entry, program.plan) if each[1] in ended])
    used = None if waited is None else waited.used
    if not steps:
        return replace(entry, kind=EntryKind.SCHEDULED, error=None, usage=used)
    timings = timings_of(entry)
    ran = {id for step, id in steps_of(entry, program.plan) if step in timings}
    # a task's usage is reported with its last step
    is_counted = entry.kind == EntryKind.DONE and ran <= ended
    return replace(
        entry, kind=EntryKind.DONE, steps=steps, error=None, usage=entry.usage if is_counted else used
    )


def _with_running(steps: list[StepView], event: ExecutionEvent, program: Program) -> list[StepView]:
    """Return the steps, with the one that this event starts shown as running."""
    ids = program.plan.step_ids
    if event.step is None or event.step not in ids:
        return steps
    numbers = {id: number for number, id in enumerate(ids)}
    key = numbers[event.step], event.path
    at = bisect_left(steps, key, key=lambda step: (numbers[step.id], step.path))
    is_listed = at < len(steps) and (steps[at].id, steps[at].path) == (event.step, event.path)
    new = StepView(id=event.step, type=program.plan.step_types[key[0]], status="running", path=event.path)
    step = replace(
        steps[at] if is_listed else new,
        status="running",
        attempt=event.attempt or 1,
        started_at=event.time,
        finished_at=None,
        waits_for=None,
    )
    return [*steps[:at], step, *steps[at + is_listed :]]
