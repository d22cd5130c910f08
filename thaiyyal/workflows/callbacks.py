"""Callbacks: signed links that each answer one wait of a workflow function.

A callback is two calls. The first waits for a signal whose name contains that call's number, and the second creates the
link to that signal. The leader accepts the signal only while the wait is open
(node/coordinator/leader/operations/callbacks.py).
"""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Final

PREFIX: Final = "callback:"
LINK_STEP: Final = "callback_url"
"""The ID of the step that creates the link."""
_SIGNAL: Final = re.compile(rf"{PREFIX}([0-9]{{1,9}})-[0-9a-f]{{12}}")


def call_number_in(signal: str) -> int | None:
    """Return the number of the call that waits for a callback's signal, or None for any other signal."""
    found = _SIGNAL.fullmatch(signal)
    return None if found is None else int(found[1])


def seed_suffix(seed: str) -> str:
    """Return the end of an execution's signal names. A restart passes unread signals on, and reuses call numbers."""
    return f"-{hashlib.sha256(seed.encode()).hexdigest()[:12]}"


def type_name(step: str) -> str:
    """Return the name under which a definition's `types` has the payload of a callback's step."""
    return f"{PREFIX}{step}:payload"


class Callback[T]:
    """A URL that accepts one request. Await the object to get the request's payload.

    Like a future, it is cancelled with the task that awaits it. The URL then no longer works.
    """

    def __init__(self, url: str, wait: asyncio.Task[T]) -> None:
        self.url: Final = url
        self._wait = wait

    def __await__(self) -> Generator[Any, None, T]:
        return self._wait.__await__()

    def cancel(self) -> None:
        """Stop accepting a request."""
        self._wait.cancel()


async def open_callback[T](
    seed: str,
    next_call: Callable[[], int],
    wait: Callable[[str], Coroutine[Any, Any, T]],
    link: Callable[[str], Coroutine[Any, Any, Any]],
) -> Callback[T]:
    """Start the wait in its own task, and then create the link. Both receive the signal's name without `PREFIX`."""
    named: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    async def receive() -> T:
        id = f"{next_call()}{seed_suffix(seed)}"
        if not named.done():
            named.set_result(id)
        return await wait(id)

    task = asyncio.create_task(receive())
    try:
        return Callback((await link(await named))["url"], task)
    except BaseException:
        task.cancel()
        raise
