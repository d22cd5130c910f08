"""Builds the recording of a replay, so that time travel works on it as on any execution."""

from __future__ import annotations

from functools import partial

from node.coordinator.run import commands as c
from node.coordinator.run.lifecycle.attempts import close_attempt, leave_active, record_end
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import SegmentPhase, encode_execution
from node.coordinator.state.executions.journal import EntryKind
from node.coordinator.state.executions.recordings import parts_of
from node.features.debugging.recordings.source import RecordingSource
from node.features.debugging.replay.driver import LocatedAttempt, ReplayDriver
from node.features.debugging.replay.rule import CallbackCommand
from node.language.messages import SegmentResult


def build_replay_recording(driver: ReplayDriver) -> RecordingSource:
    """Return the replay's recording. A step that ended a branch is failed, so that the steps before it are visible."""
    stuck = [each for each in driver.ended_branches.values() if each and driver.is_active(each.key)]
    for each in stuck[1:]:
        driver.apply_command(
            CallbackCommand(
                partial(_fail_alone, driver.find(driver.context.place_of(*each.key[1:3])), each.result)
            )
        )
    if stuck:
        driver.apply_command(c.Completed(*stuck[0].key, stuck[0].result))
        for key in list(driver.stopped):
            driver.apply_command(c.Withdrawn(*key))
    compiled = driver.context.definition.compiled
    return RecordingSource(
        encode_execution(driver.x), compiled.control_bytes, compiled.payload, parts_of(driver.moves)
    )


def _fail_alone(found: LocatedAttempt | None, result: SegmentResult, t: Transition) -> None:
    """Fail one attempt without affecting the rest of the execution."""
    assert found is not None
    x, program, scope, attempt = found
    t.touch(x)
    leave_active(t, x, program, attempt)
    scope.outputs.update(result.outputs)
    record_end(t, x, program, scope, attempt, result, EntryKind.FAILED)
    close_attempt(t, x, program, scope, attempt.segment, SegmentPhase.FAILED)
