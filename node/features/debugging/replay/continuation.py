"""Continues a replay past the end of its recording, as far as it can go without a response."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import Stage
from node.coordinator.state.executions.scopes import scopes_of
from node.features.debugging.replay import external_events

if TYPE_CHECKING:
    from node.features.debugging.replay.driver import ReplayDriver

_WAITS_FOR: Final[dict[int, str]] = {
    Stage.SIGNAL: "for its signal",
    Stage.CHILD: "for its child",
    Stage.DEAD: "as a dead letter",
    Stage.HELD: "in a pause",
}


def continue_past_recording(driver: ReplayDriver) -> bool:
    """Advance every step that needs no response, after the original has ended. Return False if none can advance."""
    context, x, has_moved = driver.context, driver.x, False
    context.session.spend(0)
    for replayed in [each for each in driver.unreported.values() if not each.ends_branch]:
        key = replayed.key
        del driver.unreported[key]
        if driver.is_active(key):
            has_moved = True
            if key in driver.stopped:
                driver.apply_command(c.Withdrawn(*key))
            else:
                driver.run_again(replayed)
    attempts = [(scope.path, each) for scope in scopes_of(x) for each in scope.attempts.values()]
    waiting = []
    for path, attempt in () if has_moved else attempts:
        place = context.place_of(attempt.segment, path)
        if attempt.stage in (Stage.SLOT, Stage.QUEUED, Stage.BREAKER):
            has_moved |= external_events.release_waiting_step(driver, place, Stage(attempt.stage))
        elif attempt.stage in (Stage.TIMER, Stage.BACKOFF, Stage.RATE) and attempt.due:
            for timer in driver.timers:
                if (timer.key.segment, timer.key.path, timer.due) == (attempt.segment, path, attempt.due):
                    driver.schedule_at(timer.due, timer)
                    has_moved |= place not in driver.ended_branches
        elif attempt.stage in _WAITS_FOR and place not in driver.ended_branches:
            child = driver.children.get(place) if attempt.stage == Stage.CHILD else None
            if child is not None and child.ended_naturally:
                has_moved = driver.end_child(place, None)
            waiting.append((place, _WAITS_FOR[attempt.stage]))
    for place, what in () if has_moved else waiting:
        driver.end_branch(place, f"would still wait {what} when the recording ends")
    return has_moved
