"""Applies the outcome of a write that arrives after the write was declared in doubt.

The outcome is always stored, so that it is shown beside the step. It also ends the doubt, unless a person has resolved
the write or another attempt has begun. After a success, the step takes the stored result whenever it runs again: at
once if it waits as a dead letter, and otherwise in a retry. The workflow's reaction to the error is never taken back.
"""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run.encoded_values import truncate_error
from node.coordinator.run.lifecycle.results import result_problem
from node.coordinator.run.retries.dead_letters import redrive_dead_letter
from node.coordinator.run.retries.lost_writes import is_latest_in_doubt
from node.coordinator.run.retries.write_errors import is_undeclared_failure, may_have_taken_effect
from node.coordinator.run.sagas.cleanup import resolve_write
from node.coordinator.run.transition import Transition
from node.coordinator.run.value_protection import ValueProtection
from node.coordinator.state.executions.execution import Attempt, Execution, Scope
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import LostWrite, RetainedKey, place_key
from node.coordinator.state.executions.scopes import scope_at
from node.language.messages import SegmentResult, StepError


def accept_late_result(
    t: Transition, x: Execution, program: Program, key: str, segment: int, reported: SegmentResult
) -> None:
    """Store the outcome of the lost attempt `key`. The execution is live and touched, or is an ended record."""
    state = x.retry_state
    assert state is not None
    write = state.lost_writes[key]
    write.arrived_at, write.result = t.now, _stored_result(t, x, program, write, segment, reported)
    error, place = write.result.error, place_key(write.step, write.path)
    if not x.status:
        for value in write.values():
            t.retain_payloads(x, value)
        about = {"step": write.step, "code": error and error.code}
        x.journal.append(operation_entry(t.now, "late_result", path=write.path, **about))
    if not is_latest_in_doubt(x, program, segment, key):
        return
    doubt, scope = state.in_doubt[place], scope_at(x, program, segment, write.path)
    attempt = scope.attempts.get(segment) if scope is not None else None
    if error is not None and (write.is_resent or may_have_taken_effect(error, write.step)):
        return
    write.is_used = True
    output = None if error is not None else write.result.outputs.get(write.output)
    if x.saga is not None and not x.status:
        resolve_write(t, x, place, output)
    elif x.saga is not None and output is None and (unused := x.saga.pending.pop(place, None)) is not None:
        x.saga.size -= unused.size
        x.held -= unused.size
    state.in_doubt.pop(place, None)
    if error is None or is_undeclared_failure(error, write.step):
        late = "" if error else key
        state.retained_keys[place] = RetainedKey(write.step, write.path, doubt.key_suffix, late)
    elif place not in state.retained_keys and scope is not None and scope.doubts:
        scope.doubts.pop(segment, None)
    if scope is not None and attempt is not None:
        _settle_dead_letter(t, x, program, scope, attempt, error)
    if not x.status:
        t.advance_cleanup(x, program)


def _stored_result(
    t: Transition, x: Execution, program: Program, write: LostWrite, segment: int, result: SegmentResult
) -> SegmentResult:
    """Return the part of a reported result that the step needs, or an error if it cannot be used."""
    error, problem = result.error, ""
    if error is None:
        if result.wait is not None or result.spawn is not None:
            problem = "a write cannot wait or loop"
        elif x.plan == write.plan:
            problem = result_problem(program, Attempt(segment), result, t.state) or ""
        problem = problem or t.state.payloads.reference_problem(x.tenant, *result.outputs.values())
    if write.is_unencrypted:
        error, problem = None, "the execution was encrypted before this result arrived"
    elif result.marked is not None and not problem:
        if x.status and not x.key_rows:
            problem = "the execution ended before it had a key for classified values"
        else:
            problem = t.state.extensions.only(ValueProtection).apply_report(t, x, x, result)
    if problem:
        error = StepError("result_invalid", problem, write.step, retryable=False)
    if error is not None:
        return SegmentResult({}, (), None, {}, truncate_error(error))
    return SegmentResult(result.outputs, result.live, result.state, result.timings, None)


def _settle_dead_letter(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, error: StepError | None
) -> None:
    """Let the step continue with its result, or give its dead letter the error that proves it had no effect."""
    attempt.is_unsure = False
    if error is None:
        redrive_dead_letter(t, x, program, scope, attempt, None)
    else:
        letters = t.state.deadletters.letters
        letters[attempt.dead] = replace(letters[attempt.dead], error=error)
