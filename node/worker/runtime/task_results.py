"""Builds the results of tasks that were stopped, raised an exception, or returned too much."""

from __future__ import annotations

import asyncio

import msgspec

from node.language.messages import SegmentResult, StepError
from node.values.class_keys import DataErased
from node.values.encryption import DecryptionFailed
from node.values.runner_payloads import PayloadLost
from node.worker.messages import ToStop
from node.worker.runtime.attempts import RunningAttempt
from node.worker.runtime.segment_executor import ResultLost
from node.worker.task_errors import error_result, format_step_message, make_task_error, stop_error
from thaiyyal.contract.log_lines import printable


def stopped_result(attempt: RunningAttempt, stop: ToStop) -> SegmentResult:
    """Return the result of a stopped task. A write that has not started is not in doubt."""
    error = stop_error(attempt.kind, stop)
    is_write = attempt.loaded.plan.segments[attempt.task.segment].effect == "write"
    return error_result(
        msgspec.structs.replace(error, in_doubt=False)
        if is_write and not attempt.has_started_write
        else error
    )


def protect_failed_result(attempt: RunningAttempt, result: SegmentResult) -> SegmentResult:
    """Redact and encrypt a failure from outside the steps, whose message may still contain their data."""
    assert result.error is not None, "a task that failed from outside"
    policy = attempt.loaded.plan.segments[attempt.task.segment].policy
    error = attempt.access.protect_error(sanitize_error(result.error), policy)
    transform = attempt.access.transform
    return msgspec.structs.replace(
        result, error=error, marked=transform and transform.classification_update()
    )


def failed_result(attempt: RunningAttempt, error: BaseException) -> SegmentResult:
    """Return the result for a segment that raised an exception instead of reporting an error."""
    if attempt.stop is not None:
        return stopped_result(attempt, attempt.stop)
    if isinstance(error, ResultLost):
        cause = failed_result(attempt, error.cause).error
        assert cause is not None
        return error_result(msgspec.structs.replace(cause, in_doubt=True))
    code, message = "internal", f"the runner failed: {type(error).__name__}: {error}"
    if isinstance(error, asyncio.CancelledError):
        message = "the step raised CancelledError without being stopped; it may have awaited a cancelled task"
        failure = make_task_error(attempt.kind, "step_failed", message, type="CancelledError")
        return error_result(msgspec.structs.replace(failure, in_doubt=attempt.has_started_write))
    if isinstance(error, DataErased):
        erased = make_task_error(attempt.kind, "erased", str(error))
        return error_result(msgspec.structs.replace(erased, retryable=False))
    if isinstance(error, DecryptionFailed):
        return error_result(make_task_error(attempt.kind, "seal_broken", str(error)))
    if isinstance(error, PayloadLost):
        return error_result(make_task_error(attempt.kind, "payload_lost", str(error)))
    if isinstance(error, MemoryError):
        code, message = "out_of_memory", "the step ran out of memory"
    return error_result(make_task_error(attempt.kind, code, message, type=type(error).__name__))


def sanitize_error(error: StepError) -> StepError:
    """Make an error safe to encode. Steps can raise errors with invalid Unicode or non-string fields."""
    code, message, kind = (printable(str(text)) for text in (error.code, error.message, error.type))
    return StepError(
        code, message, error.node, bool(error.retryable), kind, printable(error.item), in_doubt=error.in_doubt
    )


def too_large_result(attempt: RunningAttempt, result: SegmentResult, size: int, limit: int) -> SegmentResult:
    """Return the failure that replaces a result of `size` encoded bytes."""
    step_id, step_type = attempt.kind.step_id, attempt.kind.step_type
    if result.outputs:
        steps = attempt.loaded.plan.steps
        largest = max(result.outputs, key=lambda index: len(result.outputs[index]))
        step_id, step_type = steps[largest].id, steps[largest].type
    message = f"step type {step_type}: the result is too large: {size} bytes (limit: {limit})"
    if result.spawn is not None:
        count, step_id = len(result.spawn.items), attempt.loaded.plan.steps[result.spawn.step].id
        message = (
            f"the loop has {count} items, which take {size} bytes (limit: {limit}), so only about "
            f"{count * limit // size} of them fit; split them across sub_workflow steps"
        )
    text = format_step_message(attempt.kind.language_version, step_id, message)
    error = StepError("output_too_large", text, step_id, retryable=False)
    classified = result.marked and msgspec.structs.replace(result.marked, items=[], successor=None)
    return msgspec.structs.replace(error_result(error), usage=result.usage, marked=classified)
