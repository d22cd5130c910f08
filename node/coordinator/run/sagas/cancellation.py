"""Cancels a part of an execution while the rest continues.

A part is any set of segments of one scope, with the loops and children that they run. Its waiting steps stop at once,
and its running writes may finish. All its segments that have not completed count as skipped, so a retry does not run
them. Once they have stopped, the writes of the part are compensated.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from node.coordinator.run.approvals.decisions import waiting_for
from node.coordinator.run.encoded_values import RECEIVED
from node.coordinator.run.lifecycle.loop_summaries import add_journal_entry
from node.coordinator.run.lifecycle.loops import end_loop
from node.coordinator.run.lifecycle.resolution import propagate_resolution
from node.coordinator.run.lifecycle.termination import stop_attempt, subtree
from node.coordinator.run.lifecycle.waits import deliver_signal
from node.coordinator.run.retries.retry_tracking import REPLACED, belongs_to
from node.coordinator.run.sagas.compensations import make_due
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import PHASE_MASK, Attempt, Execution, Scope, SegmentPhase
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import place_key
from node.coordinator.state.executions.saga import Saga
from node.language.messages import StepError
from node.schema.feature_levels import LEVEL_0_24

STOPPED: Final = StepError("cancelled", "the step is no longer needed", None, retryable=False)


def cancel_part(t: Transition, x: Execution, program: Program, scope: Scope, part: Sequence[int]) -> None:
    """Cancel these segments, which are in ascending order. The scope must have an open segment outside the part."""
    assert x.saga is not None, "the program has cleanup"
    attempts = [
        scope.attempts[at] for at in part if at in scope.attempts and not scope.attempts[at].is_cancelled
    ]
    inside = [*attempts, *_attempts_in_bodies(t, x, program, scope, attempts)]
    for attempt in inside:
        attempt.is_cancelled = True
    signals = take_unread_signals(inside)
    _compensate(x, x.saga, program, scope, part)
    skipped = [at for at in part if scope.phases[program.local[at]] & PHASE_MASK == SegmentPhase.UNRESOLVED]
    for segment in skipped:
        scope.phases[program.local[segment]] = SegmentPhase.SKIPPED
        scope.unresolved -= 1
        scope.joins.pop(segment, None)
        add_journal_entry(t, x, program, scope, JournalEntry(EntryKind.SKIPPED, t.now, segment, scope.path))
    for attempt in attempts:
        if attempt.loop is not None:
            end_loop(t, x, program, scope, attempt, attempt.loop, STOPPED)
            continue
        stop_attempt(t, x, program, scope, attempt)
        if attempt.segment not in scope.attempts:
            skipped.append(attempt.segment)
    for segment in skipped:
        propagate_resolution(t, x, program, scope, segment, (), by_default=False)
    return_signals(t, x, program, signals)
    t.advance_cleanup(x, program)


def _attempts_in_bodies(
    t: Transition, x: Execution, program: Program, scope: Scope, attempts: list[Attempt]
) -> Iterator[Attempt]:
    """Yield the attempts in the loops of these attempts, at any depth. A running write can outlive its loop."""
    bodies = {program.segments[attempt.segment].body for attempt in attempts} - {None}
    for iteration in (x.scopes or {}).values() if bodies else ():
        if iteration.body in bodies and iteration.path[:-1] == scope.path:
            for inner in subtree(t, x, program, iteration):
                yield from inner.attempts.values()


def _compensate(x: Execution, saga: Saga, program: Program, scope: Scope, part: Sequence[int]) -> None:
    keys = []
    has_edits = x.retry_state is not None and any(key[:1] == REPLACED for key in x.retry_state.in_doubt)
    for segment in part:
        if has_edits or program.segments[segment].body is not None:
            is_inside = belongs_to(program, segment, scope.path)
            keys += [key for key, entry in (saga.pending | saga.stopping).items() if is_inside(entry)]
        else:  # This avoids a scan for each iteration of a loop that contains a race.
            keys.append(place_key(program.first_steps[segment], scope.path))
    make_due(saga, keys)


def take_unread_signals(attempts: Iterable[Attempt]) -> list[tuple[str, bytes]]:
    """Return the name and payload of each signal that one of these attempts has received, but not yet passed on."""
    signals = []
    for attempt in attempts:
        if attempt.signal and attempt.resume is not None:
            signals.append((attempt.signal, attempt.resume.removeprefix(RECEIVED)))
        attempt.signal = ""
    return signals


def return_signals(t: Transition, x: Execution, program: Program, signals: list[tuple[str, bytes]]) -> None:
    """Offer the signals of stopped steps to other steps, ahead of the signals that arrived later."""
    unclaimed = []
    for name, payload in signals:
        if t.state.level >= LEVEL_0_24 and any(waiting_for(x, name)):  # The oldest goes to the first step.
            deliver_signal(t, x, program, name, payload, is_oldest=True)
        else:
            unclaimed.append((name, payload))
    for name, payload in reversed(unclaimed):
        deliver_signal(t, x, program, name, payload, is_oldest=True)
