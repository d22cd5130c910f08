"""Errors that a task gets from outside its steps (stopped, timed out, too large), in the form of the language's own."""

from __future__ import annotations

from typing import Final

from node.worker.messages import SegmentKind, SegmentResult, StepError, ToStop

_CANCELLED: Final = "CancelledError"
"""The type of the error `cancelled` when it is ours: an error of the step's own may have that code too."""


def make_task_error(
    kind: SegmentKind | None, code: str, message: str, *, retryable: bool = True, type: str = ""
) -> StepError:
    """The error; `kind` names the step, as far as it is known which one of the segment is meant."""
    if kind is None:
        return StepError(code, message, None, retryable, type)
    node = kind.step_id if kind.steps_total == 1 else None
    return StepError(code, format_step_message(kind.level, kind.step_id, message), node, retryable, type)


def stop_error(kind: SegmentKind | None, stop: ToStop) -> StepError:
    """The error of a task that was stopped."""
    if stop.code == "cancelled":
        return make_task_error(kind, stop.code, stop.message, retryable=False, type=_CANCELLED)
    return make_task_error(kind, stop.code, stop.message)


def was_cancelled(error: StepError) -> bool:
    """Was the task stopped, as `stop_error` says it?"""
    return error.code == "cancelled" and error.type == _CANCELLED


def format_step_message(level: int, step_id: str, message: str) -> str:
    """The message as the language words it: the original names the step, level 2 has `node` for that."""
    return f"error executing node {step_id}: {message}" if level == 1 else message


def error_result(error: StepError) -> SegmentResult:
    """The result of a task that ended with this error, and of which nothing else is known."""
    return SegmentResult(outputs={}, live=(), state=None, timings={}, error=error)
