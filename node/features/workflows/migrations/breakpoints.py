"""Preserves breakpoint pauses across a migration. This runs inside `apply`.

A paused step stays paused if it is also next in the new version. Otherwise it pauses when it is reached, as usual.
"""

from __future__ import annotations

from typing import NamedTuple

from node.coordinator.run.extension_points import pause_in
from node.coordinator.run.lifecycle.attempts import drop_edit, park, unpark
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution, Stage
from node.coordinator.state.executions.scopes import paused_attempts_of, scope_at
from node.features.workflows.migrations.compatibility import MigrationFit
from node.features.workflows.migrations.version_diff import VersionPair


class LiftedBreakpoint(NamedTuple):
    """A step that was paused at a breakpoint. `before` has the earlier steps of its task, with their results."""

    step: str
    path: tuple[int, ...]
    by: tuple[str, ...]
    before: list[tuple[str, bytes | None]]


def lift_breakpoints(
    t: Transition, x: Execution, versions: VersionPair, fit: MigrationFit
) -> list[LiftedBreakpoint]:
    """Make the attempts that are paused at breakpoints wait for the migration instead. This uses the old plan."""
    old, found = versions.old, []
    for scope, attempt, stop in list(paused_attempts_of(x)):
        steps = old.program.segments[attempt.segment].steps
        before = [
            (old.ids[step], scope.outputs.get(step)) for step in steps[: steps.index(old.numbers[stop.step])]
        ]
        found.append(LiftedBreakpoint(stop.step, scope.path, stop.by, before))
        unpark(t, x, scope, attempt, fired=False)
        park(t, x, scope, attempt, Stage.HELD)
    for attempt in fit.reset_breakpoints:
        if attempt.stop is not None and attempt.stop.inputs:
            drop_edit(t, x, attempt)
        attempt.stop = None
    return found


def restore_breakpoints(
    t: Transition, x: Execution, versions: VersionPair, lifted: list[LiftedBreakpoint]
) -> None:
    """Pause the steps at their breakpoints again, under the new plan.

    All ready attempts must still be waiting for the migration.
    """
    new = versions.new
    for each in lifted:
        if each.step not in new.numbers:
            continue
        number = new.numbers[each.step]
        segment = new.segment_of[number]
        scope = scope_at(x, new.program, segment, each.path)
        attempt = scope.attempts.get(segment) if scope is not None else None
        if scope is None or attempt is None or attempt.stage != Stage.HELD:
            continue
        steps = new.program.segments[segment].steps
        ids = [new.ids[step] for step in steps[: steps.index(number)]]
        if ids == [id for id, _ in each.before] and versions.changed.isdisjoint(ids):
            for id, value in each.before:
                if value is not None and new.numbers[id] not in scope.outputs:
                    scope.outputs[new.numbers[id]] = value
                    t.count_bytes(x, len(value))
        unpark(t, x, scope, attempt, fired=False)
        pause_in(t.state, Stage.BREAKPOINT).restore(t, x, new.program, scope, attempt, each.step, each.by)
