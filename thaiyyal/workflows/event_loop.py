"""A deterministic asyncio event loop for one workflow function. It has no I/O, and its owner provides the time."""

from __future__ import annotations

import asyncio
import itertools
import random
import sys
from collections import deque
from collections.abc import AsyncGenerator, Callable, Container, Coroutine, Generator
from contextvars import Context
from typing import TYPE_CHECKING, Any, Final, NoReturn, Protocol
from weakref import WeakKeyDictionary

from thaiyyal.workflows.errors import NondeterminismError

if TYPE_CHECKING:
    from thaiyyal.workflows.call_sites import CallSite
    from thaiyyal.workflows.durable_timers import DurableTimers
    from thaiyyal.workflows.tasks.activity import TaskActivity
    from thaiyyal.workflows.tasks.supervisor import TaskSupervisor

type Rules = tuple[int, ...]
"""The version of Python whose asyncio a function follows. See asyncio_rules.py."""
CURRENT_RULES: Final[Rules] = (3, 15)


class LoopOwner(Protocol):
    """Makes the timers of a loop durable, and receives its errors."""

    @property
    def timers(self) -> DurableTimers: ...

    @property
    def activity(self) -> TaskActivity: ...

    @property
    def supervisor(self) -> TaskSupervisor: ...

    @property
    def library_random(self) -> random.Random | None: ...

    def report_unhandled(self, context: dict[str, Any]) -> None: ...


class _ReportingFuture(asyncio.Future[Any]):
    """A future whose exception is reported to the owner of its loop."""

    is_gathered = False

    def set_exception(self, exception: Any, /) -> None:
        super().set_exception(exception)
        if isinstance(loop := self.get_loop(), WorkflowLoop):
            loop.owner.supervisor.future_failed(self)


class GatheringFuture(asyncio.tasks._GatheringFuture, _ReportingFuture):  # type: ignore[name-defined,misc]
    """Replaces the future that `asyncio.gather` returns, which the loop does not create."""

    def __init__(self, children: list[asyncio.Future[Any]], *, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(children, loop=loop)  # type: ignore[misc,arg-type]
        for child in children:
            if isinstance(child, WorkflowTask | _ReportingFuture):
                child.is_gathered = True

    def set_result(self, result: Any, /) -> None:
        super().set_result(result)
        for child in self._children:
            child.done()  # The function now has the result of the task.

    def set_exception(self, exception: Any, /) -> None:
        super().set_exception(exception)
        for child in self._children:
            if isinstance(child, WorkflowTask):
                child._owner.activity.gather_failed(child)


class _OrderedFuture(_ReportingFuture):
    """A future that is hashed by its creation order, so that the sets which `asyncio.wait` returns replay."""

    def __init__(self, loop: WorkflowLoop) -> None:
        self._order = next(loop.numbers)
        super().__init__(loop=loop)

    def __hash__(self) -> int:
        return self._order


class WorkflowTask(asyncio.Task[Any]):
    """A task that is hashed like `_OrderedFuture`. tasks/activity.py maintains its attributes."""

    location = ""  # the source line that started it
    is_discarded = False  # The source shows that no code can await it.
    is_gathered = False  # A `gather` awaits it.
    is_listener = False  # It calls `ctx.signal` in a loop.
    is_seen = False  # Code has looked at it after it had ended.
    holds_signal = False  # See held_signals.py.
    is_unwanted = False  # It was cancelled after it had ended, or its `gather` has raised.
    has_returned_signal = (
        False  # It has ended, but appears as cancelled, because another call has got its signal.
    )
    closes_generator = False
    drop_result: Callable[[], None] | None = None  # See gathered_calls.py.
    signal = ""  # the step of the signal that it is handling
    call: tuple[CallSite, str] | None = None  # the site and the source line of the call that it waits for

    def __init__(
        self, coroutine: Coroutine[Any, Any, Any], loop: WorkflowLoop, name: str | None, context: Any
    ) -> None:
        self._order, self._owner = next(loop.numbers), loop.owner
        super().__init__(coroutine, loop=loop, name=name or f"Task-{self._order}", context=context)

    def __hash__(self) -> int:
        return self._order

    def waiters(self) -> list[Any]:
        """Return the callbacks that will be notified when the task ends, apart from that of the loop."""
        return [callback for callback, _ in self._callbacks[1:]]

    def cancel(self, msg: Any = None) -> bool:
        if super().done():
            self.is_unwanted = True
            if (drop := self.drop_result) is not None:
                self.drop_result = None
                drop()
            return False  # asyncio would also mark the task's exception as retrieved.
        self._owner.activity.task_cancelling(self)
        return super().cancel(msg)

    def done(self) -> bool:
        self.is_seen = super().done()
        return self.is_seen

    def _look(self) -> None:
        """Record a look at the outcome. A `gather` or a `TaskGroup` looks long before the function does."""
        if self.holds_signal and sys._getframe(2).f_globals.get("__package__") != "asyncio":
            self.done()

    def cancelled(self) -> bool:
        self._look()
        return self.has_returned_signal or super().cancelled()

    def exception(self) -> BaseException | None:
        self._look()
        if self.has_returned_signal:
            raise asyncio.CancelledError
        return super().exception()

    def result(self) -> Any:
        self._look()
        if self.has_returned_signal:
            raise asyncio.CancelledError
        return super().result()

    def add_done_callback(self, callback: Any, /, **options: Any) -> None:
        self.done()
        super().add_done_callback(callback, **options)

    def __await__(self) -> Generator[Any, None, Any]:
        if self.done() and self.has_returned_signal:
            raise asyncio.CancelledError
        return super().__await__()


def _refuse_eager_tasks() -> NoReturn:
    raise NondeterminismError(
        "a workflow function cannot use a task factory or eager tasks, because the engine must register each task "
        "before it starts; use asyncio.create_task() without them"
    )


def _refused(what: str) -> Any:
    def refuse(*_: Any, **__: Any) -> NoReturn:
        raise NondeterminismError(
            f"a workflow function cannot use {what}; do that in a step, and use ctx.call()"
        )

    return refuse


class WorkflowLoop(asyncio.AbstractEventLoop):
    """Runs callbacks in order until none is ready. `own_files` are the files of the user's code."""

    def __init__(self, owner: LoopOwner, own_files: Container[str], rules: Rules = CURRENT_RULES) -> None:
        self.rules = rules
        self.depends_on_rules = False
        self.owner = owner
        self.own_files = own_files
        self.now = 0.0
        self.is_stopped = False
        self.numbers = itertools.count(1)
        self.sets_aside: Callable[[asyncio.Handle], bool] | None = None
        """Takes the callbacks that must run later (handlers/hold.py)."""
        self.tasks: dict[WorkflowTask, None] = {}
        """The unfinished tasks, oldest first. The garbage collector must not decide when one ends."""
        self.ready: deque[asyncio.Handle] = deque()
        self.generators: WeakKeyDictionary[AsyncGenerator[Any, Any], None] = WeakKeyDictionary()
        """The asynchronous generators that have started, oldest first."""

    def run_until_idle(self, *, only_first: bool = False) -> None:
        """Run the ready callbacks, and those that they schedule. This must be the thread's running loop."""
        ready = self.ready
        while ready and not self.is_stopped:
            handle = ready.popleft()
            try:
                if not (handle.cancelled() or (self.sets_aside and self.sets_aside(handle))):
                    handle._run()
            except SystemExit as error:  # A task has stored it, and passes it on to the code that awaits it.
                if not isinstance(getattr(handle._callback, "__self__", None), asyncio.Task):  # type: ignore[attr-defined]
                    self.call_exception_handler({"handle": handle, "exception": error})
            if only_first:
                return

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
            self.owner.timers.start(timer)
        return timer

    def _timer_handle_cancelled(self, timer: asyncio.TimerHandle) -> None:
        self.owner.timers.cancel(timer)

    def time(self) -> float:
        return self.now

    def create_future(self) -> asyncio.Future[Any]:
        return _OrderedFuture(self)

    def create_task(
        self, coro: Any, *, name: str | None = None, context: Any = None, **options: Any
    ) -> WorkflowTask:
        if options.get("eager_start"):
            _refuse_eager_tasks()
        task = WorkflowTask(coro, self, name, context)
        self.tasks[task] = None
        task.add_done_callback(self._task_ended)
        self.owner.activity.task_created(task, sys._getframe(1))
        return task

    def _task_ended(self, task: WorkflowTask) -> None:
        self.tasks.pop(task, None)
        if task._exception is not None:
            self.owner.supervisor.future_failed(task)
        if task._exception is not None or asyncio.Task.cancelled(task):
            self.owner.activity.forgotten.has_unwound = True

    def set_task_factory(self, factory: Any) -> None:
        if factory is not None:
            _refuse_eager_tasks()

    def get_task_factory(self) -> None:
        return None

    def close_generator(self, generator: AsyncGenerator[Any, Any]) -> None:
        """Run the `finally` blocks of an unfinished generator in a task, unless the loop is not running."""
        if asyncio._get_running_loop() is self:
            task = self.create_task(generator.aclose())
            task.closes_generator, task.is_discarded = True, False

    async def end_tasks(self, *, closes_generators: bool) -> None:
        """Cancel and await all other tasks, and then close the unfinished generators, as `asyncio.run` does."""
        current = asyncio.current_task(self)
        while not self.is_stopped:
            if others := [each for each in self.tasks if each is not current and not each.done()]:
                for task in others:
                    if not (closes_generators and task.closes_generator):
                        task.cancel()
                await asyncio.wait(others)
            elif closes_generators and self.generators:
                generators = list(self.generators)
                self.generators.clear()
                for generator in generators:
                    self.close_generator(generator)
            else:
                return

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        self.owner.report_unhandled(context)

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
