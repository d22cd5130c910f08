"""Tracks a node's open resources and background tasks, and closes them in reverse order.

A failed service is restarted (node/supervision/supervisor.py). Only an essential task stops its node or partition,
with an error that names the task. These are the Raft log, the network below it, and the stores.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Coroutine
from contextlib import AsyncExitStack
from typing import Any

from node.coordinator.state.feature_levels import LevelUnknown
from node.identity.site_file import SiteRefused
from node.process.failures import PeerFailed, is_deliberate_stop, remedy_for
from node.supervision.supervisor import FaultTrap, Service, Supervisor

log = logging.getLogger(__name__)


class NodeLifecycle(AsyncExitStack):
    """Owns the resources and background tasks of a node or a partition. Must be created in a running event loop."""

    def __init__(self, owner: str = "node", supervisor: Supervisor | None = None) -> None:
        """Create the lifecycle. A partition passes the supervisor of its node."""
        super().__init__()
        self.supervisor = supervisor or Supervisor(is_deliberate_stop)
        self._owner = owner
        self._running: dict[asyncio.Future[Any], str] = {}
        self._faulted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.left = asyncio.Event()
        """Set when the node has left its cluster, which stops the node without an error."""

    def run(self, name: str, work: Coroutine[Any, Any, Any]) -> None:
        """Run `work` as an essential task until `aclose` reaches it."""
        task = asyncio.create_task(work, name=name)
        self._running[task] = name
        self.push_async_callback(_cancel_and_wait, task)

    def supervise(self, name: str, service: Service) -> None:
        """Run a service until `aclose` reaches it, and restart it whenever it fails."""
        self.run(name, self.supervisor.run_service(name, service))

    def fail(self, error: BaseException) -> None:
        """Stop the node because of an error outside the background tasks. Only the first error counts."""
        if not self._faulted.done():
            self._faulted.set_exception(error)

    @property
    def has_ended(self) -> bool:
        """Whether any background task has ended, in which case `wait_failed` does not block."""
        return any(task.done() for task in self._running)

    async def wait_failed(self, until: asyncio.Event | None = None) -> None:
        """Wait for `until`, by default for `left`. Raises `PeerFailed` if a background task ends first."""
        left = asyncio.create_task((until or self.left).wait(), name="left")
        names: dict[asyncio.Future[Any], str] = {**self._running, self._faulted: "event loop"}
        try:
            done, _ = await asyncio.wait([*names, left], return_when=asyncio.FIRST_COMPLETED)
        finally:
            left.cancel()
        for task in done:
            if task is left:
                continue
            error = task.exception() if not task.cancelled() else None
            if isinstance(error, PeerFailed):  # The task did not crash. It detected a fatal condition.
                raise error
            log.error(
                "a component of the node has stopped",
                exc_info=error,
                extra={"event": "node.part_ended", "part": names[task]},
            )
            if isinstance(error, LevelUnknown | SiteRefused):
                raise PeerFailed(error.message, remedy_for(error)) from error
            reason = f"{type(error).__name__}: {error}" if error is not None else "it returned"
            text = f"the {self._owner} is stopping, because its {names[task]} failed ({reason})"
            raise PeerFailed(text, remedy_for(error)) from error


def handle_loop_exception(trap: FaultTrap, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Handle an exception that reached the event loop.

    An exception in a callback goes to `trap`, because it may have left the leader's work half done. Errors of a single
    connection or of an unawaited task are only logged.
    """
    error = context.get("exception")
    if "protocol" in context and "the handler is closed" in str(error):
        # This is harmless: uvloop tried to write TLS data to a connection that had just been closed.
        log.info("a connection was already closed", extra={"event": "node.connection_closed"})
        return
    log.error(
        context.get("message", "unhandled exception in the event loop"),
        exc_info=error,
        extra={"event": "node.loop_fault"},
    )
    if "handle" in context and isinstance(error, Exception):
        trap.report(error)


async def _cancel_and_wait(task: asyncio.Task[Any]) -> None:
    task.cancel()
    await asyncio.wait([task])
