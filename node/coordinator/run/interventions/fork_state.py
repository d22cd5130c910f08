"""What was under way at the event that a fork begins from (replay/forking/ makes it). From feature level 15 on.

The record of a fork has no attempts: its steps are opened, and take slots, rates and keys, as those of any execution.
What they had behind them lies ready beside their scope, as `Brought` and as a `Kept` with its spawn.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from node.coordinator.run.encoded_values import NIL
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.feature_levels import LEVEL_0_23
from node.coordinator.state.state import (
    Attempt,
    Execution,
    InheritedProgress,
    Scope,
    Stage,
    spawn_values,
    steps_left,
)
from node.language.messages import Wait

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition


def open_inherited(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """The first attempt of a segment goes on from where that of the origin stood."""
    assert scope.brought, "it has an entry"
    segment, inherited = attempt.segment, scope.brought[attempt.segment]
    attempt.failures, attempt.items_before = inherited.failures, inherited.items_before
    attempt.resume, attempt.edited = inherited.resume, inherited.edited  # held as before
    scope.brought[segment] = InheritedProgress(
        inherited.given, inherited.left_s, inherited.until, inherited.expires_s
    )
    if inherited.backoff_s is not None:
        attempt.due = t.now + inherited.backoff_s
        t.park(x, scope, attempt, Stage.BACKOFF)
        return
    steps = steps_left(x, program, scope, segment)
    t.add_journal_entry(
        x,
        program,
        scope,
        JournalEntry(EntryKind.SCHEDULED, t.now, segment, scope.path, attempt.failures + 1, steps=steps),
    )
    t.make_ready(x, program, scope, attempt)


def remaining_wait(t: Transition, scope: Scope, attempt: Attempt, wait: Wait) -> Wait:
    """The step has asked anew. A relative wait has the time that was left, an absolute one its moment; once."""
    inherited = scope.brought.get(attempt.segment) if scope.brought else None
    if scope.brought is None or inherited is None:
        return wait
    scope.brought[attempt.segment] = InheritedProgress(inherited.given)
    if inherited.expires_s is not None:
        attempt.expires = t.now + inherited.expires_s
    if wait.kind == "until" and inherited.until is not None:
        return replace(wait, until=inherited.until)
    if wait.kind in ("timer", "signal") and inherited.left_s is not None:
        return replace(wait, duration_s=inherited.left_s)
    return wait


def has_saved_items(scope: Scope, attempt: Attempt) -> bool:
    """Is this a loop that goes on with the items of the origin, and so needs no task to begin?"""
    progress = scope.kept.get(attempt.segment) if scope.kept else None
    return progress is not None and progress.spawn is not None and not progress.is_fallback


def resume_saved_loop(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """By a timer that is due at once: a loop may fail as it begins, which whoever opens segments does not expect."""
    assert scope.kept, "it has rounds ahead"
    progress = scope.kept[attempt.segment]
    assert progress.spawn is not None
    spawn = replace(progress.spawn, step=program.segments[attempt.segment].steps[0])
    t.count_bytes(x, -sum(map(len, spawn_values(progress))))
    progress.spawn = None
    if progress.items_before:  # a later round of a `while_loop`
        attempt.items_before, attempt.resume = progress.items_before, NIL
        t.count_bytes(x, len(NIL))
        if t.state.level >= LEVEL_0_23:
            x.loops_again += (
                1  # The round may run again under its old path, so late reports must not match it.
            )
    t.spawn(x, program, scope, attempt, spawn)
