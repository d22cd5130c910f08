"""What a node has opened, to be closed in reverse order, and what of it works in the background.

A background part that ends by itself ends the node, by its name.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Coroutine
from contextlib import AsyncExitStack
from typing import Any

from node.coordinator.state.feature_levels import LevelUnknown
from node.process.failures import PeerFailed, remedy_for
from node.site_file import SiteRefused

log = logging.getLogger(__name__)


class NodeLifecycle(AsyncExitStack):
    """All of one node; made inside a running loop. `aclose` ends them, the last one first."""

    def __init__(self) -> None:
        super().__init__()
        self._running: dict[asyncio.Future[Any], str] = {}
        self._faulted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.left = asyncio.Event()
        """Set when the node has left its cluster: that ends it too, and is no failure."""

    def run(self, name: str, work: Coroutine[Any, Any, Any]) -> None:
        """From now on, until it is its turn to be closed."""
        task = asyncio.create_task(work, name=name)
        self._running[task] = name
        self.push_async_callback(_cancel_and_wait, task)

    def fail(self, error: BaseException) -> None:
        """A fault that is none of a part ends the node as well. Only the first counts."""
        if not self._faulted.done():
            self._faulted.set_exception(error)

    @property
    def has_ended(self) -> bool:
        """One of them, so `wait_failed` has something to say."""
        return any(task.done() for task in self._running)

    async def wait_failed(self) -> None:
        """Raises PeerFailed when a part of the node has ended by itself. Returns when the node has left the cluster."""
        left = asyncio.create_task(self.left.wait(), name="left")
        names: dict[asyncio.Future[Any], str] = {**self._running, self._faulted: "event loop"}
        try:
            done, _ = await asyncio.wait([*names, left], return_when=asyncio.FIRST_COMPLETED)
        finally:
            left.cancel()
        for task in done:
            if task is left:
                continue
            error = task.exception() if not task.cancelled() else None
            if isinstance(error, PeerFailed):  # nothing is wrong with the part: it has found out something
                raise error
            log.error(
                "a part of the node has ended",
                exc_info=error,
                extra={"event": "node.part_ended", "part": names[task]},
            )
            if isinstance(error, LevelUnknown | SiteRefused):
                raise PeerFailed(error.message, remedy_for(error)) from error
            reason = f"{type(error).__name__}: {error}" if error is not None else "it returned"
            raise PeerFailed(
                f"the node stops: its {names[task]} has failed ({reason})", remedy_for(error)
            ) from error

    def on_loop_exception(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """An exception in a callback is a fault in a core: its state is not to be trusted, so the node ends.

        What concerns one connection (a protocol) or a task that nobody waits for is logged, and the node goes on.
        """
        error = context.get("exception")
        if "protocol" in context and "the handler is closed" in str(error):
            # uvloop, when TLS has an answer for a connection that was closed a moment before: nobody misses it
            log.info("a connection had been closed already", extra={"event": "node.connection_closed"})
            return
        log.error(
            context.get("message", "unhandled exception in the event loop"),
            exc_info=error,
            extra={"event": "node.loop_fault"},
        )
        if "handle" in context and error is not None:
            self.fail(error)


async def _cancel_and_wait(task: asyncio.Task[Any]) -> None:
    task.cancel()
    await asyncio.wait([task])
