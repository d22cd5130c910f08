"""A replay that has not ended where its execution has: it goes as far as it can without an answer."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.coordinator.run import commands as c
from node.coordinator.state.state import (
    Stage,
    scopes_of,
)
from node.replaying import cues

if TYPE_CHECKING:
    from node.replaying.course import Course

_WAITS_FOR: Final[dict[int, str]] = {
    Stage.SIGNAL: "for its signal",
    Stage.CHILD: "for its child",
    Stage.DEAD: "as a dead letter",
    Stage.HELD: "in a pause",
}


def go_beyond(course: Course) -> bool:
    """The execution has ended and its replay has not: all goes on that needs no answer. False: nothing does."""
    scene, x, has_moved = course.scene, course.x, False
    scene.trying.spend(0)
    for performed in [each for each in course.out.values() if not each.ends]:
        key = performed.key
        del course.out[key]
        if course.is_active(key):
            has_moved = True
            if key in course.stopped:
                course.do(c.Withdrawn(*key))
            else:
                course.run_again(performed)
    attempts = [(scope.path, each) for scope in scopes_of(x) for each in scope.attempts.values()]
    waiting = []
    for path, attempt in () if has_moved else attempts:
        place = scene.place_of(attempt.segment, path)
        if attempt.stage in (Stage.SLOT, Stage.QUEUED, Stage.BREAKER):
            has_moved |= cues.let_go(course, place, Stage(attempt.stage))
        elif attempt.stage in (Stage.TIMER, Stage.BACKOFF, Stage.RATE) and attempt.due:
            for timer in course.timers:
                if (timer.key.segment, timer.key.path, timer.due) == (attempt.segment, path, attempt.due):
                    course.ring_at(timer.due, timer)
                    has_moved |= place not in course.ended
        elif attempt.stage in _WAITS_FOR and place not in course.ended:
            child = course.children.get(place) if attempt.stage == Stage.CHILD else None
            if child is not None and child.is_by_itself:
                has_moved = course.end_child(place, None)
            waiting.append((place, _WAITS_FOR[attempt.stage]))
    for place, what in () if has_moved else waiting:
        course.end_branch(place, f"would still wait {what} when the recording ends")
    return has_moved
