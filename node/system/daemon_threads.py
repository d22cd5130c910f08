"""Runs blocking calls that may hang, such as those to another system."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable
from typing import Any


async def run_in_daemon_thread[T](work: Callable[[], T]) -> T:
    """Run `work` in its own thread, so that a hang blocks neither the loop's executor nor the exit of the process."""
    loop = asyncio.get_running_loop()
    done: asyncio.Future[T] = loop.create_future()

    def settle(setter: Callable[[Any], None], outcome: Any) -> None:
        if not done.done():
            setter(outcome)

    def run() -> None:
        completion: tuple[Callable[[Any], None], Any]
        try:
            completion = done.set_result, work()
        except Exception as error:  # raised in the awaiting task
            completion = done.set_exception, error
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(settle, *completion)

    threading.Thread(target=run, name="blocking call", daemon=True).start()
    return await done
