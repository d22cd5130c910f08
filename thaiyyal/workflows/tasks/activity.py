"""Follows what the tasks of a workflow function are doing, to report the work that the function's end cuts off."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Collection, Coroutine, Iterator
from types import FrameType
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary

from thaiyyal.workflows.call_sites import CallSite, CallSites
from thaiyyal.workflows.event_loop import WorkflowLoop, WorkflowTask
from thaiyyal.workflows.failures import RestartRequested
from thaiyyal.workflows.tasks.forgotten_awaits import ForgottenAwaits
from thaiyyal.workflows.tasks.held_signals import HeldSignals
from thaiyyal.workflows.tasks.lines import task_lines

SIGNAL_TYPE: Final = "wait_signal"
cut_offs_max: Final = 20
"""The number of different source lines at which unfinished tasks are reported when a function ends."""
_FINISHED: Final = ("call", "child", "start", "execution")
_WAITS_FOR_OTHERS: Final = ("wait", "_wait", "wait_for", "TaskGroup._aexit", "Queue.get", "Queue.join")


class _CutOff(NamedTuple):
    location: str
    step: str  # of the call that the task waited for, or ""
    signal: str  # the step of the signal that it was handling, or ""


class TaskActivity:
    """Tracks the call and the signal that each task is busy with."""

    def __init__(
        self, sites: CallSites, loop: WorkflowLoop, retried: Collection[int], *, returns_signals: bool
    ) -> None:
        self._sites, self._loop, self._lines = sites, loop, task_lines(sites)
        self._returns_signals = returns_signals
        self._retried = set(retried)  # the calls that had failed before the execution was retried
        self._retrying: list[WorkflowTask] = []
        self.is_ending = False
        """Whether the function has ended, or is unwinding for a restart or for the exception of a task."""
        self._readers: WeakKeyDictionary[Any, WorkflowTask] = WeakKeyDictionary()  # by `ctx.signal` coroutine
        self.held_signals: Final = HeldSignals()
        self.forgotten: Final = ForgottenAwaits(sites, loop, is_enabled=returns_signals)
        self._cancelled: dict[WorkflowTask, _CutOff] = {}

    def task_created(self, task: WorkflowTask, frame: FrameType | None) -> None:
        """Record the line of the user's code that starts a task."""
        while frame is not None and frame.f_code.co_filename not in self._sites.own:
            frame = None if frame.f_code is WorkflowLoop.run_until_idle.__code__ else frame.f_back
        if frame is not None:
            task.location = self.location_of(frame)
            task.is_discarded = (frame.f_code.co_filename, frame.f_lineno) in self._lines.discarding

    def signal_requested(self, wait: Coroutine[Any, Any, Any], frame: FrameType | None) -> None:
        """Record a call of `ctx.signal`. Its coroutine `wait` may run in a task of its own."""
        task = asyncio.current_task(self._loop)
        if not isinstance(task, WorkflowTask):
            return
        self._readers[wait], task.signal = task, ""
        outermost = getattr(task.get_coro(), "cr_frame", None)
        while frame is not None and not task.is_listener:
            task.is_listener = (frame.f_code.co_filename, frame.f_lineno) in self._lines.in_loops
            frame = None if frame is outermost else frame.f_back

    async def wait_for_call(
        self, future: asyncio.Future[Any], site: CallSite, location: str, number: int, signal_name: str = ""
    ) -> Any:
        """Return the result of a call, and meanwhile record that the current task waits for it."""
        task = asyncio.current_task(self._loop)
        if not isinstance(task, WorkflowTask):
            return await future
        task.call = site, location
        if task.holds_signal:
            self.held_signals.remove(task)
        if number in self._retried:
            self._retrying.append(task)
        try:
            result = await future
        finally:
            task.call = None
        if site.type == SIGNAL_TYPE:
            reader = self._readers.get(task.get_coro(), task)
            if reader is task or task.waiters():
                reader.signal = site.id
            if reader is not task and self._returns_signals:
                self.held_signals.add(task, number, signal_name, reader)
        return result

    def gather_failed(self, task: WorkflowTask) -> None:
        """Give up a task of a `gather` that has raised. If nothing else can reach it, it must take no signal."""
        if self._returns_signals and task.get_coro() in self._readers:
            task.is_unwanted = task.holds_signal
            if not task._log_destroy_pending and not task.cancelling():  # type: ignore[attr-defined]
                task.cancel()

    async def finish_retried_tasks(self, error: BaseException | None) -> None:
        """Let the tasks whose call is retried run until they end, or wait for something other than a step or child.

        A retry has the other results at once, so the function could otherwise end before such a call has run again.
        """
        for task in self._retrying if error is None or isinstance(error, RestartRequested) else ():
            while task.call is not None and task.call[0].method in _FINISHED and not task.cancelling():
                await asyncio.wait([task._fut_waiter])  # type: ignore[attr-defined]

    def next_event(self) -> None:
        """Forget the tasks that the function has cancelled, since it goes on without them."""
        if not self.is_ending:
            self._cancelled.clear()

    def task_cancelling(self, task: WorkflowTask) -> None:
        """Record what a task is doing when it is cancelled."""
        self.forgotten.has_unwound = True
        is_main = task is next(iter(self._loop.tasks), None)
        signal = task.signal if task.is_listener or not is_main else ""
        if signal and self.held_signals.is_held_for(task):
            signal = ""
        if not (signal or self.is_ending) or (task.cancelling() and task in self._cancelled):
            return
        self._cancelled.pop(task, None)
        if (signal or not task.cancelling()) and (found := self._describe(task, signal, is_main=is_main)):
            self._cancelled[task] = found

    def cut_offs(self) -> list[list[Any]]:
        """Return `[location, step, signal, number of tasks]` for the tasks that the function's end has cancelled."""
        counts = Counter(each for task, each in self._cancelled.items() if task.cancelling())
        signals_first = sorted(counts, key=lambda each: not each.signal)
        return [[*each, counts[each]] for each in signals_first[:cut_offs_max]]

    def _describe(self, task: WorkflowTask, signal: str, *, is_main: bool) -> _CutOff | None:
        """Return None for a task that is idle, or that only waits for other tasks, which are reported themselves."""
        if task.call is not None:
            site, location = task.call
            return None if site.type == SIGNAL_TYPE else _CutOff(location, site.id, signal)
        awaited: Any = task.get_coro()
        location, library_call = "", ""
        while (frame := getattr(awaited, "cr_frame", None)) is not None:
            if frame.f_code.co_filename in self._sites.own:
                location, library_call = self.location_of(frame), ""
            elif frame.f_globals.get("__package__") == "asyncio":
                library_call = frame.f_code.co_qualname
            awaited = awaited.cr_await
        waiter = task._fut_waiter  # type: ignore[attr-defined]
        is_idle = (
            is_main
            or task.get_coro() in self._readers
            or library_call in _WAITS_FOR_OTHERS
            or (library_call == "sleep" and not location)
            or isinstance(waiter, asyncio.Task | asyncio.tasks._GatheringFuture)  # type: ignore[attr-defined]
        )
        if is_idle and not signal:
            return None
        step = self._sites.timer.id if library_call == "sleep" else ""
        return _CutOff(location or task.location or self._sites.location, step, signal)

    def location_of(self, frame: FrameType | None) -> str:
        """Return the innermost line of the user's code in a stack, as `file:line`."""
        while frame is not None and frame.f_code.co_filename not in self._sites.own:
            frame = frame.f_back
        if frame is None:
            return self._sites.location
        return f"{self._sites.own.name_of(frame.f_code.co_filename)}:{frame.f_lineno}"

    def frames_of(self, task: asyncio.Task[Any]) -> Iterator[FrameType]:
        """Yield the frames of the user's code in a suspended task, outermost first."""
        awaited: Any = task.get_coro()
        while (frame := getattr(awaited, "cr_frame", None)) is not None:
            if frame.f_code.co_filename in self._sites.own:
                yield frame
            awaited = awaited.cr_await
