"""A deterministic asyncio event loop for one workflow function. It has no I/O, and its owner provides the time."""

from __future__ import annotations

import asyncio
import itertools
from collections import deque
from collections.abc import Callable, Container, Coroutine
from contextvars import Context
from typing import Any, NoReturn, Protocol

from thaiyyal.workflows.errors import NondeterminismError


class LoopOwner(Protocol):
    """Makes the timers of a loop durable, and receives its errors."""

    def start_timer(self, timer: asyncio.TimerHandle) -> None: ...

    def cancel_timer(self, timer: asyncio.TimerHandle) -> None: ...

    def report_unhandled(self, context: dict[str, Any]) -> None: ...


class _OrderedFuture(asyncio.Future[Any]):
    """A future that is hashed by its creation order, so that the sets which `asyncio.wait` returns replay."""

    def __init__(self, loop: WorkflowLoop) -> None:
        self._order = next(loop.numbers)
        super().__init__(loop=loop)

    def __hash__(self) -> int:
        return self._order


class _OrderedTask(asyncio.Task[Any]):
    """A task that is hashed like `_OrderedFuture`."""

    def __init__(
        self, coroutine: Coroutine[Any, Any, Any], loop: WorkflowLoop, name: str | None, context: Any
    ) -> None:
        self._order = next(loop.numbers)
        super().__init__(coroutine, loop=loop, name=name or f"Task-{self._order}", context=context)

    def __hash__(self) -> int:
        return self._order


def _refused(what: str) -> Any:
    def refuse(*_: Any, **__: Any) -> NoReturn:
        raise NondeterminismError(
            f"a workflow function cannot use {what}; do that in a step, and use ctx.call()"
        )

    return refuse


class WorkflowLoop(asyncio.AbstractEventLoop):
    """Runs callbacks in order until none is ready. `own_files` are the files of the user's code."""

    def __init__(self, owner: LoopOwner, own_files: Container[str]) -> None:
        self._owner = owner
        self.own_files = own_files
        self.now = 0.0
        self.is_stopped = False
        self.numbers = itertools.count(1)
        self.tasks: dict[asyncio.Task[Any], None] = {}
        """The unfinished tasks, oldest first. The garbage collector must not decide when one ends."""
        self.ready: deque[asyncio.Handle] = deque()

    def run_until_idle(self) -> None:
        """Run the ready callbacks, and those that they schedule. This must be the thread's running loop."""
        ready = self.ready
        while ready and not self.is_stopped:
            handle = ready.popleft()
            try:
                if not handle.cancelled():
                    handle._run()
            except SystemExit:
                pass  # The task has stored this exception, and passes it on to the code that awaits it.

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self.ready.append(handle)
        return handle

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        return self.call_at(self.now + delay, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        if when <= self.now:
            self.ready.append(timer)
        else:
            self._owner.start_timer(timer)
        return timer

    def _timer_handle_cancelled(self, timer: asyncio.TimerHandle) -> None:
        self._owner.cancel_timer(timer)

    def time(self) -> float:
        return self.now

    def create_future(self) -> asyncio.Future[Any]:
        return _OrderedFuture(self)

    def create_task(
        self, coro: Any, *, name: str | None = None, context: Any = None, **_: Any
    ) -> asyncio.Task[Any]:
        task = _OrderedTask(coro, self, name, context)
        self.tasks[task] = None
        task.add_done_callback(self.tasks.pop)
        return task

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        self._owner.report_unhandled(context)

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return False

    run_in_executor = call_soon_threadsafe = _refused("threads")
    subprocess_exec = subprocess_shell = add_signal_handler = _refused("processes")
    getaddrinfo = getnameinfo = create_connection = create_server = create_datagram_endpoint = _refused(
        "the network"
    )
    create_unix_connection = sock_connect = add_reader = add_writer = _refused("the network")
