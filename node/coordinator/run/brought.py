"""What was under way at the event that a fork begins from (replay/forking/ makes it). From feature level 15 on.

The record of a fork has no attempts: its steps are opened, and take slots, rates and keys, as those of any execution.
What they had behind them lies ready beside their scope, as `Brought` and as a `Kept` with its spawn.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from node.coordinator.run.values import NIL
from node.coordinator.state.journal import Entry, Kind
from node.coordinator.state.levels import LEVEL_0_23
from node.coordinator.state.program import Program
from node.coordinator.state.state import Attempt, Brought, Execution, Scope, Stage, spawned, steps_left
from workflow.messages import Wait

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition


def open_brought(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """The first attempt of a segment goes on from where that of the origin stood."""
    assert scope.brought, "it has an entry"
    segment, brought = attempt.segment, scope.brought[attempt.segment]
    attempt.failures, attempt.items_before = brought.failures, brought.items_before
    attempt.resume, attempt.edited = brought.resume, brought.edited  # held as before
    scope.brought[segment] = Brought(brought.given, brought.left_s, brought.until, brought.expires_s)
    if brought.backoff_s is not None:
        attempt.due = t.now + brought.backoff_s
        t.park(x, scope, attempt, Stage.BACKOFF)
        return
    steps = steps_left(x, program, scope, segment)
    t.note(
        x,
        program,
        scope,
        Entry(Kind.SCHEDULED, t.now, segment, scope.path, attempt.failures + 1, steps=steps),
    )
    t.make_ready(x, program, scope, attempt)


def rest_of_wait(t: Transition, scope: Scope, attempt: Attempt, wait: Wait) -> Wait:
    """The step has asked anew. A relative wait has the time that was left, an absolute one its moment; once."""
    brought = scope.brought.get(attempt.segment) if scope.brought else None
    if scope.brought is None or brought is None:
        return wait
    scope.brought[attempt.segment] = Brought(brought.given)
    if brought.expires_s is not None:
        attempt.expires = t.now + brought.expires_s
    if wait.kind == "until" and brought.until is not None:
        return replace(wait, until=brought.until)
    if wait.kind in ("timer", "signal") and brought.left_s is not None:
        return replace(wait, duration_s=brought.left_s)
    return wait


def has_rounds_ahead(scope: Scope, attempt: Attempt) -> bool:
    """Is this a loop that goes on with the items of the origin, and so needs no task to begin?"""
    kept = scope.kept.get(attempt.segment) if scope.kept else None
    return kept is not None and kept.spawn is not None and not kept.is_fallback


def take_up_rounds(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """By a timer that is due at once: a loop may fail as it begins, which whoever opens segments does not expect."""
    assert scope.kept, "it has rounds ahead"
    kept = scope.kept[attempt.segment]
    assert kept.spawn is not None
    spawn = replace(kept.spawn, step=program.segments[attempt.segment].steps[0])
    t.hold(x, -sum(map(len, spawned(kept))))
    kept.spawn = None
    if kept.items_before:  # a later round of a `while_loop`
        attempt.items_before, attempt.resume = kept.items_before, NIL
        t.hold(x, len(NIL))
        if t.state.level >= LEVEL_0_23:
            x.loops_again += (
                1  # The round may run again under its old path, so late reports must not match it.
            )
    t.spawn(x, program, scope, attempt, spawn)
