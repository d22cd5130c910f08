"""Decides when an exception or a restart in a task that no code awaits ends the workflow function.

The decision is made only while the loop is idle, or when the function ends, so it never depends on garbage collection.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Callable
from typing import Any

from thaiyyal.workflows.call_sites import CallSites
from thaiyyal.workflows.errors import CallFailed
from thaiyyal.workflows.event_loop import WorkflowLoop, WorkflowTask
from thaiyyal.workflows.failures import RestartRequested, causes, failure_of, first_member
from thaiyyal.workflows.tasks.lines import task_lines


class TaskSupervisor:
    """Collects the exceptions of a function's tasks, futures and callbacks.

    If `ends_function` is false, as in version 1 of the `code` step, they are only logged.
    """

    def __init__(self, sites: CallSites, log: Callable[[str], None], *, ends_function: bool) -> None:
        self._sites, self._log, self._ends_function = sites, log, ends_function
        self.raised: BaseException | None = None
        """The exception that ends the function, whatever the function does after it has been interrupted."""
        self.restart: RestartRequested | None = None
        """The first call of `ctx.restart`. It takes effect even if its exception is caught."""
        self.is_main_restarting = False
        self._has_interrupted = False
        self._new: list[asyncio.Future[Any]] = []
        self._deferred: list[asyncio.Future[Any]] = []  # The function may still await these.
        self._urgent: dict[int, BaseException] = {}  # by identity; they may reach a `gather` or an outer task
        self._discarded: dict[int, BaseException] = {}  # by identity; a `gather` or `shield` may pass them on

    def future_failed(self, future: asyncio.Future[Any]) -> None:
        """Watch a task or future that has just ended with an exception."""
        error = _exception_of(future)
        if isinstance(error, asyncio.CancelledError):
            return
        self._new.append(future)
        if isinstance(error, RestartRequested) or self._is_service_loop(future, error):
            self._urgent[id(error)] = error
        if isinstance(future, WorkflowTask) and future.is_discarded:
            self._discarded[id(error)] = error

    def _is_service_loop(self, task: asyncio.Future[Any], error: BaseException) -> bool:
        """Return whether a failed task has read signals in a loop, or its exception has ended an endless loop."""
        loop, endless = task.get_loop(), task_lines(self._sites).in_endless_loops
        if not (isinstance(task, WorkflowTask) and isinstance(loop, WorkflowLoop)):
            return False
        frames = {
            frame
            for frame, line in traceback.walk_tb(error.__traceback__)
            if (frame.f_code.co_filename, line) in endless
        }
        for other in (
            loop.tasks if frames else ()
        ):  # A loop may catch an exception, and pass it on in a future.
            frames.difference_update(loop.owner.activity.frames_of(other))
        return task.is_listener or bool(frames)

    def callback_failed(self, error: BaseException) -> None:
        """Record the exception of a callback. A callback may read the result of a cancelled task."""
        if not isinstance(error, asyncio.CancelledError):
            self._raise(error)

    def should_interrupt(self, *, is_stuck: bool, is_cancelled: bool) -> bool:
        """Return True once, when the idle function must be cancelled. `is_stuck` means that it has no open call."""
        if self._new or self._discarded:
            self._review()
        if self._has_interrupted:
            return False
        if is_stuck:  # The function may be waiting for something that a failed task should have done.
            self._raise_unretrieved()
            self._has_interrupted = self.raised is not None or (
                self.restart is not None and not self.is_main_restarting
            )
        else:  # The cleanup of a function that is already unwinding is not interrupted.
            self._has_interrupted = self.raised is not None and not (is_cancelled or self.is_main_restarting)
        if self._has_interrupted and self.raised is not None and _is_failure(self.raised):
            self._log(
                f"a task has failed, so the function is cancelled: {failure_of(self.raised, self._sites)[0].message}"
            )
        return self._has_interrupted

    def final_error(self, error: BaseException | None) -> BaseException | None:
        """Return the exception with which the function ends, after its own code has raised `error` or returned."""
        is_cancellation = isinstance(first_member(error), asyncio.CancelledError)
        if self._has_interrupted and is_cancellation:
            error = None
        if _is_failure(error) and not (self._has_interrupted and _is_failure(self.raised)):
            self._report_ignored(self.raised)
            self.log_unretrieved()
            return error
        self._raise_unretrieved()
        if not _is_failure(self.raised):
            return next((each for each in (error, self.raised, self.restart) if each is not None), None)
        if error is not self.raised:
            self._report_ignored(error)
        return self.raised

    def log_unretrieved(self) -> None:
        """Log the unretrieved exceptions without raising them, because the function ends for another reason."""
        for error in self._take_unretrieved():
            self._report_ignored(error)

    def _review(self) -> None:
        """Raise the new exceptions that cannot wait, and defer the others."""
        futures, self._new = self._new, []
        discarded, self._discarded = self._discarded, {}
        for future in filter(_is_unretrieved, futures):
            error = _exception_of(future)
            if getattr(future, "is_gathered", False) and _is_failure(error):
                self._deferred.append(
                    future
                )  # `return_exceptions=True` reads it when all its tasks have ended.
                continue
            is_discarded = future.is_discarded if isinstance(future, WorkflowTask) else id(error) in discarded
            if is_discarded or any(id(each) in self._urgent for each in causes(error)):
                future.exception()
                self._raise(error)
                continue
            self._deferred.append(future)
            if not isinstance(error, CallFailed):  # The history already shows a failed call.
                self._report("a task has failed, and nothing has awaited it yet", error)

    def _take_unretrieved(self) -> list[BaseException]:
        futures, self._deferred, self._new = self._deferred + self._new, [], []
        return [
            error for each in futures if _is_unretrieved(each) and (error := each.exception()) is not None
        ]

    def _raise_unretrieved(self) -> None:
        for error in self._take_unretrieved():
            self._raise(error)

    def _raise(self, error: BaseException) -> None:
        if self._ends_function and not _is_failure(self.raised):
            self.raised = error
        else:
            self._report_ignored(error)

    def _report_ignored(self, error: BaseException | None) -> None:
        if error is not None and _is_failure(error):
            self._report("an exception was not handled", error)

    def _report(self, text: str, error: BaseException) -> None:
        failure, trace = failure_of(error, self._sites)
        self._log(f"{text}: {failure.message}\n{trace}".rstrip())


def _is_failure(error: BaseException | None) -> bool:
    return error is not None and not isinstance(
        first_member(error), RestartRequested | asyncio.CancelledError
    )


def _exception_of(future: asyncio.Future[Any]) -> BaseException:
    """Return the exception of a failed future, without marking it as retrieved."""
    assert future._exception is not None
    return future._exception


def _is_unretrieved(future: asyncio.Future[Any]) -> bool:
    return future._log_traceback
