"""Continues the work that was in progress at the event that a fork starts from.

A fork's record, which is built from a recording, has no attempts. Its steps are opened and take slots, rate
reservations and keys as usual. Their earlier progress is stored in their scope, as `InheritedProgress` and as
`SavedLoopProgress` with a `spawn`.
"""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run.encoded_values import NIL
from node.coordinator.run.lifecycle.loops import start_loop
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Attempt, Execution, InheritedProgress, Scope
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import spawn_values
from node.coordinator.state.old_levels import level_19
from node.language.messages import Wait


def remaining_wait(t: Transition, scope: Scope, attempt: Attempt, wait: Wait) -> Wait:
    """Adjust a step's first wait in a fork: a relative wait gets the remaining time, an absolute one its
    old deadline.
    """
    inherited = scope.inherited.get(attempt.segment) if scope.inherited else None
    if scope.inherited is None or inherited is None:
        return wait
    scope.inherited[attempt.segment] = InheritedProgress(inherited.given)
    if inherited.expires_s is not None:
        attempt.expires = t.now + inherited.expires_s
    if wait.kind == "until" and inherited.until is not None:
        return replace(wait, until=inherited.until)
    if wait.kind in ("timer", "signal") and inherited.left_s is not None:
        return replace(wait, duration_s=inherited.left_s)
    return wait


def resume_saved_loop(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Start a loop from its saved items.

    This runs from an immediate timer, because a loop can fail as it starts and the code that opens segments does not
    expect that.
    """
    assert scope.kept, "it has rounds ahead"
    progress = scope.kept[attempt.segment]
    assert progress.spawn is not None
    spawn = replace(progress.spawn, step=program.segments[attempt.segment].steps[0])
    t.count_bytes(x, -sum(map(len, spawn_values(progress))))
    progress.spawn = None
    if progress.items_before:  # a later round of a `while_loop`
        attempt.items_before, attempt.resume = progress.items_before, NIL
        t.count_bytes(x, len(NIL))
        if not level_19.applies(t.state):
            x.loops_again += (
                1  # The round may run again under its old path, so late reports must not match it.
            )
    start_loop(t, x, program, scope, attempt, spawn)
