"""Keeps a broker from deleting an unused queue while its reader is blocked. See flow_control.py."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from node.errors import ThaiyyalError
from node.features.triggers.message_triggers.assignment_task import MessageSources
from node.worker.hosts.interfaces import PackageTrigger, TriggerReadOptions
from thaiyyal.contract.triggers import TriggerContext

_RETRY_S: Final = 5.0


class QueueKeepalive:
    """Runs a trigger as a dry run that fetches no message. It does nothing until `prepare` is called."""

    _group: asyncio.TaskGroup

    def __init__(self, sources: MessageSources) -> None:
        self._sources = sources
        self._target: tuple[PackageTrigger, TriggerReadOptions] | None = None
        self._task: asyncio.Task[None] | None = None

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Allow `start` inside the block, and stop at its end."""
        async with asyncio.TaskGroup() as self._group:
            yield
            self.stop()

    def prepare(self, source: PackageTrigger, partition: str, client_name: str) -> None:
        """Set the queue to protect."""
        context = TriggerContext(name=client_name, prefetch=0, dry_run=True)
        self._target = source, TriggerReadOptions(partition, None, context)

    def start(self) -> None:
        """Connect in the background, unless that has already happened."""
        if self._task is None and self._target is not None:
            self._task = self._group.create_task(self._hold(*self._target), name="triggers.keepalive")

    def stop(self) -> None:
        """Disconnect in the background."""
        if self._task is not None:
            self._task.cancel()
            self._task = None

    async def _hold(self, source: PackageTrigger, options: TriggerReadOptions) -> None:
        while True:
            with suppress(ThaiyyalError):  # The reader reports the server's errors when it connects.
                async with self._sources.read(source, options) as reading:
                    await reading.take()
            await asyncio.sleep(_RETRY_S)
