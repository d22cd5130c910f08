"""Runs the mesh's background tasks."""

from __future__ import annotations

import asyncio
import contextvars
import logging
from collections.abc import Coroutine
from typing import Any

log = logging.getLogger(__name__)


class MeshTasks:
    """Tracks running tasks, and reports the first one that fails."""

    def __init__(self) -> None:
        self._background: set[asyncio.Task[None]] = set()
        self._failure: asyncio.Future[None] | None = None
        # A connection does not belong to the channel that wanted it first.
        self._context = contextvars.copy_context()

    def spawn(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        background = asyncio.get_running_loop().create_task(work, name=name, context=self._context.copy())
        self._background.add(background)
        background.add_done_callback(self._ended)
        return background

    def _ended(self, background: asyncio.Task[None]) -> None:
        self._background.discard(background)
        if background.cancelled():
            return
        error = background.exception()
        if error is None:
            return
        log.error(
            "a background task of the peer mesh failed",
            exc_info=error,
            extra={"event": "links.failed", "background": background.get_name()},
        )
        if self._failure is None:
            self._failure = asyncio.get_running_loop().create_future()
            self._failure.add_done_callback(lambda failure: failure.cancelled() or failure.exception())
        if not self._failure.done():
            self._failure.set_exception(error)

    async def wait_failed(self) -> None:
        """Wait until a background task fails, which indicates a bug, and raise its error."""
        if self._failure is None:
            self._failure = asyncio.get_running_loop().create_future()
        await asyncio.shield(self._failure)

    async def join(self) -> None:
        """Wait for the tasks that are running now."""
        if self._background:
            await asyncio.wait(list(self._background))

    def close(self) -> None:
        """Cancel `wait_failed`, unless a task has failed."""
        if self._failure is not None and not self._failure.done():
            self._failure.cancel()
