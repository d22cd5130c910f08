"""A step that is held at a breakpoint stays so through a migration, where it is next in the new version too. Else it is
held when it is reached, as that of any execution. Part of `apply`."""

from __future__ import annotations

from typing import NamedTuple

from node.coordinator.run.breakpoints import held_in, park_at
from node.coordinator.run.transition import Transition
from node.coordinator.state.state import Execution, Stage, scope_at
from node.features.migrations.bridge import Versions
from node.features.migrations.fitting import Fit


class WasHeld(NamedTuple):
    """`before`: the steps before it in its task, with the results that were there to be looked at."""

    step: str
    path: tuple[int, ...]
    by: tuple[str, ...]
    before: list[tuple[str, bytes | None]]


def lift_breakpoints(t: Transition, x: Execution, versions: Versions, fit: Fit) -> list[WasHeld]:
    """Under the old plan: what they hold waits for the migration instead."""
    old, found = versions.old, []
    for scope, attempt, stop in list(held_in(x)):
        steps = old.program.segments[attempt.segment].steps
        before = [
            (old.ids[step], scope.outputs.get(step)) for step in steps[: steps.index(old.numbers[stop.step])]
        ]
        found.append(WasHeld(stop.step, scope.path, stop.by, before))
        t.unpark(x, scope, attempt, fired=False)
        t.park(x, scope, attempt, Stage.HELD)
    for attempt in fit.stops_anew:
        if attempt.stop is not None and attempt.stop.inputs:
            t.drop_edit(x, attempt)
        attempt.stop = None
    return found


def hold_again(t: Transition, x: Execution, versions: Versions, held: list[WasHeld]) -> None:
    """Under the new plan, while all that is ready waits for the migration."""
    new = versions.new
    for each in held:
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
                    t.hold(x, len(value))
        until = max(t.state.breakpoints[x.tenant, id].expires_at for id in each.by)
        t.unpark(x, scope, attempt, fired=False)
        park_at(t, x, new.program, scope, attempt, each.step, each.by, until)
