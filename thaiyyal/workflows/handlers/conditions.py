"""Implements `ctx.wait_until`. Conditions are checked whenever the function has become idle."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final

current_handler: Final[ContextVar[Any]] = ContextVar("thaiyyal_handler", default=None)
"""The `RunningHandler` to which the current task belongs, or None."""


class Conditions:
    """The conditions that the tasks of one function wait for, oldest first."""

    def __init__(self) -> None:
        self.waiting: Final[dict[asyncio.Future[None], tuple[Callable[[], object], Any]]] = {}

    async def wait(self, condition: Callable[[], object], timeout_s: float | None) -> bool:
        """Return when the condition holds. Raises `TimeoutError`."""
        if _holds(condition):
            return True
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.waiting[future] = condition, current_handler.get()
        try:
            async with asyncio.timeout(timeout_s):
                await future
        except TimeoutError:
            if not _holds(condition):
                raise TimeoutError("the condition of ctx.wait_until() did not hold in time") from None
        finally:
            del self.waiting[future]
        return True

    def wake_one(self, may_run: Callable[[Any], bool] | None = None) -> bool:
        """Wake the first task whose condition holds. It runs before any other, so the condition still holds then."""
        for future, (condition, handler) in self.waiting.items():
            if future.done() or (may_run is not None and not may_run(handler)):
                continue
            try:
                if not _holds(condition):
                    continue
                future.set_result(None)
            except Exception as error:
                future.set_exception(error)
            return True
        return False


def _holds(condition: Callable[[], object]) -> bool:
    if not callable(condition):
        raise TypeError("ctx.wait_until() takes a function, as in ctx.wait_until(lambda: is_paid)")
    if inspect.iscoroutine(result := condition()):
        result.close()
        raise TypeError("the condition of ctx.wait_until() cannot wait; write it with `def` or `lambda`")
    return bool(result)
