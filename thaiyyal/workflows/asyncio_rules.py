"""Makes asyncio order the calls of a workflow function in the same way on every version of Python.

A function follows the rules of Python 3.13. A history that 0.23.0 stored may need those of 3.11, or of the interpreter
itself. The replacements here are in place only while a function runs, and change nothing for other event loops.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial, wraps
from typing import Any, Final

from thaiyyal.workflows.durations import loop_seconds
from thaiyyal.workflows.event_loop import WorkflowLoop

PYTHON: Final = f"{sys.version_info.major}.{sys.version_info.minor}"
CURRENT: Final = "3.13"
OLDEST: Final = "3.11"
NATIVE: Final = ""

_running_loop: Final = asyncio._get_running_loop
_ORIGINAL: Final[dict[str, Any]] = dict(vars(asyncio))


def _rules() -> str:
    """Return the rules of the running function, and note that they matter to it."""
    loop = _running_loop()
    if type(loop) is not WorkflowLoop:
        return NATIVE
    loop.depends_on_rules = True
    return loop.rules


def _checked(seconds: Any) -> Any:
    loop = _running_loop()
    return loop_seconds(seconds) if type(loop) is WorkflowLoop and loop.rules == CURRENT else seconds


def sleep(delay: Any, result: Any = None) -> Any:
    return _ORIGINAL["sleep"](_checked(delay), result)


def timeout(delay: float | None) -> Any:
    return _ORIGINAL["timeout"](None if delay is None else _checked(delay))


def wait_for(fut: Any, timeout: float | None) -> Any:
    """Python 3.11 starts a task for a coroutine, which delays its calls. Later versions await it directly."""
    rules = _rules()
    if rules == NATIVE or timeout is None:
        return _ORIGINAL["wait_for"](fut, timeout)
    return (_wait_directly if rules == CURRENT else _wait_in_task)(fut, timeout)


async def _wait_directly(awaitable: Any, seconds: Any) -> Any:
    if _checked(seconds) <= 0:
        return await _ORIGINAL["wait_for"](awaitable, 0)
    async with timeout(seconds):
        return await awaitable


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
    loop = _running_loop()
    done = {each for each in awaitables if isinstance(each, asyncio.Future) and each.done()}
    rules = _rules() if done else NATIVE
    if rules == NATIVE:
        return _ORIGINAL["gather"](*awaitables, return_exceptions=return_exceptions)
    assert type(loop) is WorkflowLoop
    first = len(loop.ready)
    with contextlib.ExitStack() as stack:
        for each in done:  # Every version then schedules a callback.
            each.done = lambda: False  # type: ignore[method-assign]
            stack.callback(delattr, each, "done")
        outer = _ORIGINAL["gather"](*awaitables, return_exceptions=return_exceptions)
    if rules == CURRENT:
        added = [loop.ready.pop() for _ in range(len(loop.ready) - first)][::-1]
        loop.ready.extend(each for each in added if not each._args)  # These start new tasks.
        for handle in added:
            if handle._args:
                handle._callback(*handle._args)  # type: ignore[attr-defined]
    return outer


def as_completed(fs: Iterable[Awaitable[Any]], *, timeout: float | None = None) -> Any:
    """Python starts the coroutines in the order of their addresses. Before 3.13, it watches them only when iterated."""
    if type(_running_loop()) is not WorkflowLoop:
        return _ORIGINAL["as_completed"](fs, timeout=timeout)
    futures = [asyncio.ensure_future(each) for each in dict.fromkeys(fs)]

    def lazily() -> Iterator[Any]:
        yield from _ORIGINAL["as_completed"](futures, timeout=timeout)

    rules = _rules()
    if rules == CURRENT and sys.version_info < (3, 13):
        results = lazily()
        return itertools.chain(list(itertools.islice(results, 1)), results)
    return lazily() if rules == OLDEST else _ORIGINAL["as_completed"](futures, timeout=timeout)


class _TaskType(type):
    def __call__(cls, *args: Any, **options: Any) -> Any:
        if cls is not Task:
            return super().__call__(*args, **options)
        if _rules() != CURRENT:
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
"""The class, name, original and replacement of each method that differs from that of Python 3.13."""


def replacements_in(names: dict[str, Any]) -> dict[str, Any]:
    """Return the replacements of the functions that a module has imported with `from asyncio import`."""
    return {name: _BY_ORIGINAL[id(each)] for name, each in names.items() if id(each) in _BY_ORIGINAL}


def _fixes(owner: type, name: str, before: tuple[int, ...]) -> Callable[[Callable[..., Any]], None]:
    """Register a wrapper for a coroutine method. It receives the bound original, and the arguments."""
    original = getattr(owner, name)

    def register(wrapper: Callable[..., Any]) -> None:
        @wraps(original)
        def method(*args: Any) -> Any:
            return wrapper(partial(original, *args), *args) if _rules() == CURRENT else original(*args)

        if sys.version_info < before:
            METHODS.append((owner, name, original, method))

    return register


@_fixes(asyncio.Timeout, "__aenter__", before=(3, 11, 3))
async def _count_cancellations(enter: Any, limit: Any) -> Any:
    await enter()
    limit._cancelling = limit._task.cancelling()
    return limit


@_fixes(asyncio.Timeout, "__aexit__", before=(3, 11, 3))
async def _time_out_during_cleanup(leave: Any, limit: Any, kind: Any, error: Any, _: Any) -> None:
    await leave()
    if limit.expired() and kind is asyncio.CancelledError and limit._task.cancelling() <= limit._cancelling:
        raise TimeoutError from error


@_fixes(asyncio.TaskGroup, "__aexit__", before=(3, 13))
async def _retain_only_outside_cancellations(leave: Any, group: Any, *_: Any) -> None:
    task, was_aborted = group._parent_task, group._parent_cancel_requested
    try:
        await leave()
    except BaseExceptionGroup:
        if group._parent_cancel_requested and not was_aborted:
            task.uncancel()
        if task.cancelling():
            task.uncancel()
            task.cancel()
        raise


@_fixes(asyncio.Semaphore, "acquire", before=(3, 13))
async def _wake_all_that_fit(acquire: Any, semaphore: Any) -> Any:
    try:
        return await acquire()
    finally:
        while semaphore._value > 0 and not all(each.done() for each in semaphore._waiters or ()):
            semaphore._wake_up_next()


@_fixes(asyncio.Condition, "wait", before=(3, 13))
async def _pass_notification_on(wait: Any, condition: Any) -> Any:
    try:
        return await wait()
    except asyncio.CancelledError:
        condition.notify()
        raise
