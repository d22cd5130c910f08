"""Simulates several processes on one virtual event loop. Each callback belongs to the process that scheduled it.

A callback that runs in the context of a `Process` is a *step* of that process. A killed process takes no more steps,
and nothing in it is cancelled or cleaned up. A stopped process takes no steps until it is resumed. Its overdue
callbacks then run with either the packets or the timers first, because a real event loop may do either.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar, copy_context
from typing import Any

from tests.sim.coordinator.runtime.virtual_loop import VirtualLoop

_process: ContextVar[Process | None] = ContextVar("process", default=None)


class Process:
    """One incarnation of a node."""

    def __init__(
        self, loop: ProcessLoop, name: str, on_fault: Callable[[Process, BaseException], None]
    ) -> None:
        self.loop = loop
        self.name = name
        self.alive = True
        self.stopped = False
        self.was_stopped = False
        self.steps = 0
        self.die_at: int | None = None
        """The number of the step before which the process is killed."""
        self.on_death: Callable[[], None] = _nothing
        self.on_fault = on_fault
        self.died = loop.create_future()
        self.tasks: set[asyncio.Task[Any]] = set()
        self._late: list[_Step] = []
        self.context: Context = copy_context()
        self.context.run(_process.set, self)
        loop.processes.append(self)

    def spawn(self, work: Coroutine[Any, Any, Any], name: str = "") -> asyncio.Task[Any]:
        """Create a task that belongs to this process."""
        return self.loop.create_task(work, name=name or None, context=self.context)

    def deliver_at(self, when: float, callback: Callable[..., None], *args: Any) -> None:
        """Schedule the delivery of a packet to this process."""
        step = _Step(self, callback, args, is_packet=True)
        step.handle = self.loop.plain_call_at(when, step, self.context)

    def kill(self) -> None:
        """Simulate SIGKILL."""
        if self.alive:
            self.alive = False
            self._late.clear()
            self.died.set_result(None)

    def stop(self) -> None:
        """Simulate SIGSTOP."""
        self.stopped = self.was_stopped = True

    def go_on(self, *, packets_first: bool) -> None:
        """Simulate SIGCONT."""
        self.stopped = False
        late, self._late = self._late, []
        late.sort(key=lambda step: step.is_packet != packets_first)
        for step in late:
            self.loop.plain_call_soon(step.late, self.context)

    def clear_away(self) -> None:
        """Close the tasks at the end of a simulation, so that garbage collection prints no warnings."""
        for task in self.tasks:
            task._log_destroy_pending = False  # type: ignore[attr-defined]
            with contextlib.suppress(BaseException):
                task.get_coro().close()  # type: ignore[union-attr]
        self._late.clear()


class _Step:
    """A callback of a process."""

    __slots__ = ("args", "callback", "handle", "is_packet", "process")

    def __init__(
        self,
        process: Process,
        callback: Callable[..., Any],
        args: tuple[Any, ...],
        *,
        is_packet: bool = False,
    ) -> None:
        self.process = process
        self.callback = callback
        self.args = args
        self.is_packet = is_packet
        self.handle: asyncio.Handle | None = None

    def __call__(self) -> None:
        process = self.process
        if not process.alive:
            return
        if process.stopped:
            process._late.append(self)
            return
        process.steps += 1
        if process.steps == process.die_at:
            process.on_death()
            return
        try:
            self.callback(*self.args)
        except Exception as error:
            process.on_fault(process, error)
            raise

    def late(self) -> None:
        """Run an overdue step after the process has resumed, unless an earlier step cancelled it."""
        if self.handle is None or not self.handle.cancelled():
            self()


class ProcessLoop(VirtualLoop):
    """A virtual event loop that tracks which process owns each callback."""

    def __init__(self) -> None:
        super().__init__()
        self.processes: list[Process] = []
        self.jumped_s = 0.0
        """The total time by which all wall clocks have been moved forward."""

    def plain_call_at(self, when: float, step: Callable[[], Any], context: Context) -> asyncio.TimerHandle:
        return super().call_at(when, step, context=context)

    def plain_call_soon(self, step: Callable[[], Any], context: Context) -> asyncio.Handle:
        return super().call_soon(step, context=context)

    def call_soon(
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        process = _process.get() if context is None else context.get(_process)
        if process is None:
            return super().call_soon(callback, *args, context=context)
        step = _Step(process, callback, args)
        step.handle = super().call_soon(step, context=context)
        return step.handle

    def call_soon_threadsafe(
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        """Delegate to `call_soon`, because the simulation has no threads."""
        return self.call_soon(callback, *args, context=context)

    def call_at(
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        process = _process.get() if context is None else context.get(_process)
        if process is None:
            return super().call_at(when, callback, *args, context=context)
        step = _Step(process, callback, args)
        handle = super().call_at(when, step, context=context)
        step.handle = handle
        return handle

    def create_task(self, coro: Any, *, name: str | None = None, context: Context | None = None) -> Any:
        task = super().create_task(coro, name=name, context=context)
        process = _process.get() if context is None else context.get(_process)
        if process is not None:
            process.tasks.add(task)
            task.add_done_callback(process.tasks.discard, context=_NOBODY)
        return task


_NOBODY = Context()


def _nothing() -> None:
    """Do nothing."""


def run(main: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
    """Run `main` like `asyncio.run`, on a `ProcessLoop`."""
    loop = ProcessLoop()
    asyncio.set_event_loop(loop)
    try:
        return loop.run_until_complete(main())
    finally:
        for process in loop.processes:
            process.kill()
        for task in asyncio.all_tasks(loop):
            if all(task not in process.tasks for process in loop.processes):
                task.cancel()
                with contextlib.suppress(BaseException):
                    loop.run_until_complete(task)
        for process in loop.processes:
            process.clear_away()
        loop.set_exception_handler(lambda loop, context: None)
        asyncio.set_event_loop(None)
        loop.close()
