"""Replaces parts of asyncio while a workflow function runs, so that its calls replay in the same order.

A function follows the asyncio of Python 3.15. A history that 0.23.0 stored follows that of an older version, whose
differences are emulated here. The *rules* of a run are the version that it follows. Other event loops are not affected.
"""

from __future__ import annotations

import asyncio
import builtins
import contextlib
import copy
import operator
import sys
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import reduce, wraps
from types import SimpleNamespace
from typing import Any, Final

from thaiyyal.workflows.durations import loop_seconds
from thaiyyal.workflows.event_loop import CURRENT_RULES, Rules, WorkflowLoop

PYTHON: Final = f"{sys.version_info.major}.{sys.version_info.minor}"
OLD_RULES: Final[tuple[Rules, ...]] = ((3, 13), (3, 12), (3, 11, 3), (3, 11))
"""The versions of Python that 0.23.0 ran on, and that differ from each other."""

_running_loop: Final = asyncio._get_running_loop
_ORIGINAL: Final[dict[str, Any]] = dict(vars(asyncio))


def _is_before(*version: int) -> bool:
    """Return whether the running function follows an older version of Python, and note that this matters to it."""
    loop = _running_loop()
    if type(loop) is not WorkflowLoop:
        return False
    loop.depends_on_rules = True
    return loop.rules < version


def _checked(seconds: Any) -> Any:
    loop = _running_loop()
    return loop_seconds(seconds) if type(loop) is WorkflowLoop and loop.rules == CURRENT_RULES else seconds


def sleep(delay: Any, result: Any = None) -> Any:
    return _ORIGINAL["sleep"](_checked(delay), result)


def timeout(delay: float | None) -> Any:
    return _ORIGINAL["timeout"](None if delay is None else _checked(delay))


def wait_for(fut: Any, timeout: float | None) -> Any:
    """Python 3.11 starts a task for a coroutine, which delays its calls. Later versions await it directly."""
    if timeout is not None and _is_before(3, 12):
        return _wait_in_task(fut, timeout)
    return _ORIGINAL["wait_for"](fut, None if timeout is None else _checked(timeout))


async def _wait_in_task(awaitable: Any, seconds: Any) -> Any:
    if seconds <= 0:
        return await _ORIGINAL["wait_for"](awaitable, 0)
    loop = asyncio.get_running_loop()
    waiter = loop.create_future()

    def wake(_: object = None) -> None:
        if not waiter.done():
            waiter.set_result(None)

    timer, future = loop.call_later(seconds, wake), asyncio.ensure_future(awaitable)
    future.add_done_callback(wake)
    try:
        await waiter
    except asyncio.CancelledError:
        if future.done():
            return future.result()
        future.remove_done_callback(wake)
        future.cancel()
        await asyncio.wait([future])
        raise
    else:
        future.remove_done_callback(wake)
        return await _ORIGINAL["wait_for"](future, 0)
    finally:
        timer.cancel()


def gather(*awaitables: Any, return_exceptions: bool = False) -> Any:
    """Python 3.11 notices finished futures in the next iteration of the loop. Later versions do so at once."""
    done = {each for each in awaitables if isinstance(each, asyncio.Future) and each.done()}
    if not (done and _is_before(3, 12)):
        return _ORIGINAL["gather"](*awaitables, return_exceptions=return_exceptions)
    with contextlib.ExitStack() as stack:
        for each in done:  # `gather` then schedules a callback.
            each.done = lambda: False  # type: ignore[method-assign]
            stack.callback(delattr, each, "done")
        return _ORIGINAL["gather"](*awaitables, return_exceptions=return_exceptions)


def as_completed(fs: Iterable[Awaitable[Any]], *, timeout: float | None = None) -> Any:
    """Python starts the coroutines in the order of their addresses. Before 3.13, it watches them only when iterated."""
    if type(_running_loop()) is not WorkflowLoop:
        return _ORIGINAL["as_completed"](fs, timeout=timeout)
    futures = [asyncio.ensure_future(each) for each in dict.fromkeys(fs)]

    def lazily() -> Iterator[Any]:
        yield from _ORIGINAL["as_completed"](futures, timeout=timeout)

    return lazily() if _is_before(3, 13) else _ORIGINAL["as_completed"](futures, timeout=timeout)


class _TaskType(type):
    def __call__(cls, *args: Any, **options: Any) -> Any:
        if cls is not Task:
            return super().__call__(*args, **options)
        if type(_running_loop()) is not WorkflowLoop or _is_before(*CURRENT_RULES):
            return _ORIGINAL["Task"](*args, **options)
        return (options.pop("loop", None) or asyncio.get_running_loop()).create_task(*args, **options)

    def __instancecheck__(cls, instance: Any) -> bool:
        return isinstance(instance, _ORIGINAL["Task"]) if cls is Task else super().__instancecheck__(instance)


class Task(asyncio.Task[Any], metaclass=_TaskType):
    """Creates a task through the loop, which otherwise could not supervise it."""


FUNCTIONS: Final[dict[str, Any]] = {
    each.__name__: each for each in (sleep, timeout, wait_for, gather, as_completed, Task)
}
"""The replacements of the functions of `asyncio`, by name."""
_BY_ORIGINAL: Final = {id(_ORIGINAL[name]): each for name, each in FUNCTIONS.items()}
METHODS: Final[list[tuple[type, str, Any, Any]]] = []
"""The class, name, original and replacement of each method that an older version of Python implements differently."""


def replacements_in(names: dict[str, Any]) -> dict[str, Any]:
    """Return the replacements of the functions that a module has imported with `from asyncio import`."""
    return {name: _BY_ORIGINAL[id(each)] for name, each in names.items() if id(each) in _BY_ORIGINAL}


def _sum(items: Iterable[Any], /, start: Any = 0) -> Any:
    """Python 3.11 adds floats from left to right. Later versions compensate for rounding errors."""
    return reduce(operator.add, items, start) if _is_before(3, 12) else _native_sum(items, start)


_native_sum: Final = sum
OLD_BUILTINS: Final = vars(builtins), {"sum": _sum}
"""The patch for a function that follows older rules."""


def _old_method(owner: type, name: str, before: Rules) -> Callable[[Callable[..., Any]], None]:
    """Register the older form of a coroutine method. It receives the current method, and the arguments."""
    current = getattr(owner, name)

    def register(old: Callable[..., Any]) -> None:
        @wraps(current)
        def method(*args: Any, **options: Any) -> Any:
            return old(current, *args, **options) if _is_before(*before) else current(*args, **options)

        METHODS.append((owner, name, current, method))

    return register


@_old_method(asyncio.Timeout, "__aexit__", before=(3, 11, 3))
def _leave_timeout(leave: Any, limit: Any, *error: Any) -> Any:
    """Raise no `TimeoutError` in a task that was cancelled before the timeout started."""
    limit._cancelling = 0
    return leave(limit, *error)


@_old_method(asyncio.TaskGroup, "__aexit__", before=(3, 13))
def _leave_group(leave: Any, group: Any, *error: Any) -> Any:
    """Withdraw the cancellation of the parent task only at the start, and never repeat an outside one."""
    task = group._parent_task
    if group._parent_cancel_requested:
        task.uncancel()
    group._parent_task = SimpleNamespace(cancel=task.cancel, done=task.done, uncancel=int, cancelling=int)
    return leave(group, *error)


@_old_method(asyncio.Semaphore, "acquire", before=(3, 13))
async def _acquire(acquire: Any, semaphore: Any) -> Any:
    """Wake at most one other waiter, and none if this one was cancelled before its turn."""
    if not semaphore.locked():
        return await acquire(semaphore)
    waiter = semaphore._get_loop().create_future()
    semaphore._waiters = semaphore._waiters or deque()
    semaphore._waiters.append(waiter)
    try:
        await waiter
    except asyncio.CancelledError:
        semaphore._value += not waiter.cancelled()
        raise
    finally:
        semaphore._waiters.remove(waiter)
        if semaphore._value > 0 and waiter.done() and not waiter.cancelled():
            semaphore._wake_up_next()
    return True


@_old_method(asyncio.Condition, "wait", before=(3, 13))
def _wait_for_notification(wait: Any, condition: Any) -> Any:
    """Notify no other waiter if this one is cancelled."""
    silent = copy.copy(condition)  # It shares the lock and the waiters.
    silent._notify = lambda _: None
    return wait(silent)


@_old_method(vars(asyncio.tasks)["_AsCompletedIterator"], "_wait_for_one", before=CURRENT_RULES)
async def _wait_for_next(_: Any, results: Any, resolve: bool = False) -> Any:
    """Count a cancelled wait as one of the results of `as_completed`."""
    future = await results._done.get()
    if future is None:
        raise TimeoutError
    return future.result() if resolve else future
