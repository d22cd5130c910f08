"""A step that is held at a breakpoint stays so through a migration, where it is next in the new version too. Else it is
held when it is reached, as that of any execution. Part of `apply`."""

from __future__ import annotations

from typing import NamedTuple

from node.coordinator.run.interventions.breakpoints import attempts_at_breakpoints, park_at_breakpoint
from node.coordinator.run.transition import Transition
from node.coordinator.state.state import Execution, Stage, scope_at
from node.features.workflows.migrations.compatibility import MigrationFit
from node.features.workflows.migrations.version_diff import VersionPair


class LiftedBreakpoint(NamedTuple):
    """`before`: the steps before it in its task, with the results that were there to be looked at."""

    step: str
    path: tuple[int, ...]
    by: tuple[str, ...]
    before: list[tuple[str, bytes | None]]


def lift_breakpoints(
    t: Transition, x: Execution, versions: VersionPair, fit: MigrationFit
) -> list[LiftedBreakpoint]:
    """Under the old plan: what they hold waits for the migration instead."""
    old, found = versions.old, []
    for scope, attempt, stop in list(attempts_at_breakpoints(x)):
        steps = old.program.segments[attempt.segment].steps
        before = [
            (old.ids[step], scope.outputs.get(step)) for step in steps[: steps.index(old.numbers[stop.step])]
        ]
        found.append(LiftedBreakpoint(stop.step, scope.path, stop.by, before))
        t.unpark(x, scope, attempt, fired=False)
        t.park(x, scope, attempt, Stage.HELD)
    for attempt in fit.reset_breakpoints:
        if attempt.stop is not None and attempt.stop.inputs:
            t.drop_edit(x, attempt)
        attempt.stop = None
    return found


def restore_breakpoints(
    t: Transition, x: Execution, versions: VersionPair, lifted: list[LiftedBreakpoint]
) -> None:
    """Under the new plan, while all that is ready waits for the migration."""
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
        until = max(t.state.breakpoints[x.tenant, id].expires_at for id in each.by)
        t.unpark(x, scope, attempt, fired=False)
        park_at_breakpoint(t, x, new.program, scope, attempt, each.step, each.by, until)
