"""The recording of a replay, by which its moments are computed as those of any execution."""

from __future__ import annotations

from functools import partial

from node.coordinator.replay.source import Source
from node.coordinator.run import commands as c
from node.coordinator.run.transition import Transition
from node.coordinator.state.journal import Kind
from node.coordinator.state.recordings import parts_of
from node.coordinator.state.state import (
    Phase,
    encode_execution,
)
from node.replaying.course import Course, Found
from node.replaying.rule import Done
from workflow.messages import SegmentResult


def source_of(course: Course) -> Source:
    """Its own recording. A step at which a branch has ended fails there, so that those before it are seen."""
    stuck = [each for each in course.ended.values() if each and course.is_active(each.key)]
    for each in stuck[1:]:
        course.do(Done(partial(_fail_alone, course.find(course.scene.place_of(*each.key[1:3])), each.result)))
    if stuck:
        course.do(c.Completed(*stuck[0].key, stuck[0].result))
        for key in list(course.stopped):
            course.do(c.Withdrawn(*key))
    compiled = course.scene.edition.compiled
    return Source(
        encode_execution(course.x), compiled.control_bytes, compiled.payload, parts_of(course.moves)
    )


def _fail_alone(found: Found | None, result: SegmentResult, t: Transition) -> None:
    """Nothing follows of it."""
    assert found is not None
    x, program, scope, attempt = found
    t.touch(x)
    t.leave_active(x, program, attempt)
    scope.outputs.update(result.outputs)
    t.record_end(x, program, scope, attempt, result, Kind.FAILED)
    t.close(x, program, scope, attempt.segment, Phase.FAILED)
