"""Interprets the exception with which a workflow function has ended."""

from __future__ import annotations

import traceback
from collections.abc import Iterator
from typing import Any, Final

from thaiyyal.step_types import StepFailed
from thaiyyal.workflows.call_sites import CallSite, CallSites
from thaiyyal.workflows.errors import CallFailed, MissingAwait, NondeterminismError

_FRAMES_MAX: Final = 40


class RestartRequested(BaseException):
    """Unwinds a function that has called `ctx.restart`."""

    def __init__(self, site: CallSite, arguments: dict[str, Any], location: str) -> None:
        super().__init__()
        self.call = site, arguments, location


def failure_of(error: BaseException, sites: CallSites, *, is_of_task: bool = False) -> tuple[StepFailed, str]:
    """Return the failure with its source line, and a traceback unless the exception is a `StepFailed`."""
    error, trace = first_member(error) or error, ""
    frames = [each for each in traceback.extract_tb(error.__traceback__) if each.filename in sites.own]
    for frame in frames:
        frame.filename = sites.own.name_of(frame.filename)
    location = f"{frames[-1].filename}:{frames[-1].lineno}" if frames else sites.location
    if isinstance(error, CallFailed):
        location, code, text = error.location, error.code, f"step {error.step} failed: {error.message}"
    elif isinstance(error, MissingAwait):
        location, code, text, is_of_task = error.location, error.code, error.message, False
    elif isinstance(error, StepFailed):
        code, text = error.code, error.message
    else:
        code = "forbidden_call" if isinstance(error, NondeterminismError) else "function_failed"
        text = f"{type(error).__name__}: {error}".removesuffix(": ")
        lines = "".join(traceback.format_list(frames[-_FRAMES_MAX:]))
        trace = f"Traceback (most recent call last):\n{lines}{text}"
    if is_of_task:
        text += " (in a task or callback that nothing awaited)"
    return StepFailed(f"{location}: {text}", code=code, retryable=False), trace


def failed_events(error: BaseException) -> list[int]:
    """Return the positions in the history of the failed calls that have led to an exception."""
    return [each.event for each in causes(error) if isinstance(each, CallFailed)]


def first_member(error: BaseException | None) -> BaseException | None:
    """Return the exception that stands for a group. Any other exception takes precedence over a restart."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    return min(map(first_member, error.exceptions), key=lambda each: isinstance(each, RestartRequested))


def causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield an exception, the members of its groups, and the exceptions that it was raised from."""
    pending, seen = [error], set()
    for each in pending:
        if each is not None and id(each) not in seen:
            seen.add(id(each))
            yield each
            pending += [each.__cause__, each.__context__]
            pending += each.exceptions if isinstance(each, BaseExceptionGroup) else ()
