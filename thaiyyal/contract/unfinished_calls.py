"""Fails a step that returns without awaiting a call on its connection, because the call may never be sent."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from functools import cache, partial
from typing import Any

from thaiyyal.contract.existing_connections import ExistingConnection
from thaiyyal.step_types import StepFailed


class UnfinishedCalls:
    """Tracks the async methods of one step's connection, including those that a subclass adds."""

    def __init__(self, connection: ExistingConnection, *, may_write: bool) -> None:
        self._may_write = may_write
        self._calls: dict[object, tuple[str, Coroutine[Any, Any, Any]]] = {}
        kind: type = type(connection)
        for name in _async_methods(kind):
            setattr(connection, name, partial(self._create, name, getattr(connection, name)))

    def checked(self, result: Any) -> Any:
        """Return the result of a step's function, or raise `StepFailed` if it has left a call unfinished."""
        for name, call in list(self._calls.values()):
            state = inspect.getcoroutinestate(call)
            if state == inspect.CORO_CREATED or (self._may_write and state != inspect.CORO_CLOSED):
                text = f"`connection.{name}` had not finished when the step returned; `await` it in an `async def` step"
                raise StepFailed(text, code="request_invalid", retryable=False)
        return result

    async def awaited(self, running: Awaitable[Any]) -> Any:
        """The version of `checked` for an `async def` step."""
        result = await running
        if self._calls:
            await asyncio.sleep(0)  # Let the calls that the step has cancelled end.
        return self.checked(result)

    def _create(self, name: str, method: Callable[..., Awaitable[Any]], /, *args: Any, **named: Any) -> Any:
        async def run() -> Any:
            try:
                return await method(*args, **named)
            finally:
                del self._calls[key]

        key, call = object(), run()
        self._calls[key] = name, call
        return call


@cache
def _async_methods(kind: type) -> list[str]:
    return [name for name, _ in inspect.getmembers(kind, inspect.iscoroutinefunction)]
