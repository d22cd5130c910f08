"""Runs the tasks of an I/O runner concurrently, on an event loop in the main thread.

All methods of `IoTasks` except `start` and `request_stop` run on that thread.
"""

from __future__ import annotations

import asyncio
import os
import signal
import threading
import time
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager, nullcontext, suppress
from contextvars import Context, copy_context
from itertools import groupby
from types import FrameType
from typing import Any, Final

from node.language.messages import SegmentResult
from node.language.v2.steps.code import has_session
from node.worker.messages import ToStop
from node.worker.python_steps.user_steps import current_attempt
from node.worker.runtime.attempts import RunningAttempt
from node.worker.runtime.background_loop import run_loop
from node.worker.shared_page import LAST_STARTED, LOOP_DEADLINE_NS, LOOP_POLLED_NS, LOOP_TICKET, LOOP_TURN_NS

RunSegment = Callable[[RunningAttempt], Coroutine[Any, Any, SegmentResult]]
FinishedCallback = Callable[[RunningAttempt, SegmentResult | BaseException, int, int], None]
"""A callback that receives (attempt, result or exception, elapsed µs, CPU µs)."""

_NS: Final = 1_000_000_000
_CHECK_INTERVAL_S: Final = 0.02
_BLOCKED_NS: Final = _NS // 20  # A longer turn does not count against the time limits of the other tasks.
_LIMIT_S_MAX: Final = 1e9
_INTERRUPT: Final = signal.SIGURG
_ENGINE: Final = os.path.dirname(os.path.dirname(os.path.dirname(__file__))) + os.sep
_STANDARD_LIBRARY: Final = os.path.dirname(os.__file__) + os.sep


class IoTasks:
    """The event loop of a runner and the tasks on it. `claim` returns whether an attempt may start now."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        *,
        words: memoryview,
        claim: Callable[[RunningAttempt], bool],
        run_segment: RunSegment,
        finished: FinishedCallback,
        flush: Callable[[], None],
        stuck: Callable[[int], None],
        stop_grace_s: float,
        around_turns: Callable[[], AbstractContextManager[object]] = nullcontext,
    ) -> None:
        self.words: Final = words
        self.running: Final[dict[int, RunningAttempt]] = {}
        self._loop = loop
        self._claim = claim
        self._run_segment = run_segment
        self._finished = finished
        self._flush = flush
        self._stuck = stuck
        self._stop_grace_s = stop_grace_s
        self._around_turns = around_turns
        self._flush_is_scheduled = False

    def run_forever(self) -> None:
        """Run the loop. Call this on the main thread."""
        signal.signal(_INTERRUPT, self._on_interrupt)
        self._loop.set_task_factory(self._create_task)
        asyncio.all_tasks = self._own_tasks
        run_loop(self._loop)

    def _own_tasks(self, loop: asyncio.AbstractEventLoop | None = None) -> set[asyncio.Task[Any]]:
        """Replace `asyncio.all_tasks`, so that a step cannot cancel or await the tasks of other attempts."""
        own, tasks = current_attempt.get(None), asyncio.tasks.all_tasks(loop)
        if (loop or asyncio.get_running_loop()) is not self._loop:
            return tasks
        return {each for each in tasks if getattr(each.get_coro(), "_attempt", None) is own}

    def start(self, attempts: list[RunningAttempt]) -> None:
        """Start the attempts. May be called from any thread."""
        self._loop.call_soon_threadsafe(self._start, attempts)

    def request_stop(self, stop: ToStop) -> None:
        """Cancel a task that has started, and interrupt it if it blocks the loop. May be called from any thread."""
        self._loop.call_soon_threadsafe(self._stop, stop)
        words, attempt = self.words, self.running.get(stop.ticket)
        if (
            attempt
            and words[LOOP_TICKET] == stop.ticket
            and time.monotonic_ns() - words[LOOP_TURN_NS] > _BLOCKED_NS
        ):
            attempt.stop, attempt.cancelled = attempt.stop or stop, True
            signal.pthread_kill(threading.main_thread().ident or 0, _INTERRUPT)

    def _on_interrupt(self, number: int, frame: FrameType | None) -> None:
        """Cancel a blocking call of a stopped step, unless the runner's own code has made that call."""
        attempt = self.running.get(self.words[LOOP_TICKET])
        while frame is not None and _is_standard(frame.f_code.co_filename):
            frame = frame.f_back
        if (
            attempt
            and attempt.stop
            and frame is not None
            and not frame.f_code.co_filename.startswith(_ENGINE)
        ):
            attempt.interrupted = attempt.stop
            raise asyncio.CancelledError

    def _start(self, attempts: list[RunningAttempt]) -> None:
        """Schedule the attempts in ticket order, on which `LAST_STARTED` relies."""
        for are_turns, group in groupby(attempts, _is_later_turn):
            if are_turns:
                self._loop.call_soon(self._run_turns, list(group))
                continue
            for attempt in group:
                attempt.background = asyncio.Task(
                    _Metered(self._run(attempt), attempt, self), loop=self._loop
                )

    def _run_turns(self, turns: list[RunningAttempt]) -> None:
        """Run turns of suspended functions as a batch. They never wait, so they need no tasks."""
        with self._around_turns():
            for attempt in turns:
                try:
                    copy_context().run(_Metered(self._run(attempt), attempt, self).send, None)
                except StopIteration:
                    pass
                except Exception as error:  # The other turns must still run.
                    self._loop.call_exception_handler({"message": "a turn has no result", "exception": error})

    def _create_task(
        self, loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any
    ) -> asyncio.Task[Any]:
        """Create a task for a step, which is metered like the step itself."""
        attempt = current_attempt.get(None)
        if isinstance(attempt, RunningAttempt) and asyncio.iscoroutine(coroutine):
            coroutine = _Metered(coroutine, attempt, self)
        return asyncio.Task(coroutine, loop=loop, **options)

    async def _run(self, attempt: RunningAttempt) -> None:
        if not self._claim(attempt):
            return
        words, started_ns = self.words, time.monotonic_ns()
        words[LOOP_DEADLINE_NS] = attempt.deadline_ns = started_ns + int(
            min(attempt.wall_s, _LIMIT_S_MAX) * _NS
        )
        words[LAST_STARTED] = attempt.ticket
        self.running[attempt.ticket] = attempt
        if not words[LOOP_POLLED_NS]:
            words[LOOP_POLLED_NS] = started_ns
            self._loop.call_later(_CHECK_INTERVAL_S, self._check_limits, context=Context())
        current_attempt.set(attempt)
        outcome: SegmentResult | BaseException
        try:
            outcome = await self._run_segment(attempt)
        except BaseException as error:  # CancelledError too: this task ends here either way
            outcome = error
        while attempt.stop and attempt.threads:  # It has not stopped until they end, and may get stuck.
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(_CHECK_INTERVAL_S)
        del self.running[attempt.ticket]
        attempt.background = None
        cpu_ns = attempt.cpu_ns + time.thread_time_ns() - attempt.resumed_cpu_ns
        self._finished(attempt, outcome, (time.monotonic_ns() - started_ns) // 1000, cpu_ns // 1000)
        if not self._flush_is_scheduled:
            self._flush_is_scheduled = True
            self._loop.call_soon(self._flush_now)

    def _flush_now(self) -> None:
        self._flush_is_scheduled = False
        self._flush()

    def _check_limits(self) -> None:
        """Stop the overdue tasks. The time that a task has waited for secrets does not count."""
        now_ns = time.monotonic_ns()
        for attempt in self.running.values():
            if attempt.deadline_ns < now_ns and attempt.deadline_ns + attempt.waited_s * _NS < now_ns:
                self._stop(
                    ToStop(attempt.ticket, "timeout", f"the step took longer than {attempt.wall_s:g} s")
                )
        self.words[LOOP_POLLED_NS] = now_ns if self.running else 0
        if self.running:
            self._loop.call_later(_CHECK_INTERVAL_S, self._check_limits)

    def _stop(self, stop: ToStop) -> None:
        attempt = self.running.get(stop.ticket)
        if attempt is None or attempt.background is None:
            return
        attempt.stop, attempt.cancelled = attempt.stop or stop, True
        attempt.background.cancel()
        attempt.background = None
        self._loop.call_later(self._stop_grace_s, self._check_stopped, stop.ticket)

    def _check_stopped(self, ticket: int) -> None:
        if ticket in self.running:
            self._stuck(ticket)


def _is_later_turn(attempt: RunningAttempt) -> bool:
    return attempt.kind.is_turn and attempt.kind.steps_total == 1 and has_session(attempt.task.resume)


def _is_standard(file: str) -> bool:
    return file.startswith("<frozen") or (file.startswith(_STANDARD_LIBRARY) and "-packages/" not in file)


class _Metered(Coroutine[Any, Any, Any]):
    """A coroutine of an attempt. It adds up its CPU time, and shows the ticket on the shared page while it runs.

    The node reads that ticket to find out which task is blocking the loop.
    """

    __slots__ = ("_attempt", "_coroutine", "_tasks")

    def __init__(self, coroutine: Any, attempt: RunningAttempt, tasks: IoTasks) -> None:
        self._coroutine = coroutine
        self._attempt = attempt
        self._tasks = tasks

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)

    def __await__(self) -> Any:
        return self._coroutine.__await__()

    def send(self, value: Any, error: Any = None) -> Any:
        attempt, words = self._attempt, self._tasks.words
        attempt.resumed_cpu_ns = cpu_before = time.thread_time_ns()
        words[LOOP_TURN_NS] = resumed_ns = time.monotonic_ns()
        words[LOOP_DEADLINE_NS] = attempt.deadline_ns
        words[LOOP_TICKET] = attempt.ticket
        try:
            return self._coroutine.send(value) if error is None else self._coroutine.throw(error)
        finally:
            words[LOOP_TICKET] = 0
            if not attempt.is_over:
                attempt.cpu_ns += time.thread_time_ns() - cpu_before
            if (took_ns := time.monotonic_ns() - resumed_ns) > _BLOCKED_NS:
                for other in self._tasks.running.values():
                    other.deadline_ns += took_ns if other is not attempt else 0

    def throw(self, error: Any, *_: Any) -> Any:
        return self.send(None, error)

    def close(self) -> None:
        self._coroutine.close()
