"""Detects a host that dies while a response is pending. A host that loses power closes no connections.

When a response is late, the client opens a new connection to the host, which the kernel accepts however busy the node
is. If the host stays silent, its pending calls are aborted and retried at another address. The other addresses are
probed in parallel, because a region outage affects several of them.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final
from urllib.parse import urlsplit

_SUSPECT_AFTER_S: Final = 0.5
"""The delay before the other addresses are probed. No round trip on earth takes longer."""


class HostLivenessMonitor:
    """Monitors the hosts of one client. Until a response is late, it costs only one timer per call."""

    def __init__(
        self,
        addresses: Sequence[str],
        *,
        late_s: float,
        connect_s: float,
        rest: Callable[[str], None],
        wake: Callable[[str], None],
    ) -> None:
        """Create a monitor that calls `rest` for each suspect address, and `wake` for each that proves alive."""
        self._addresses = addresses
        self._late_s = late_s
        self._connect_s = connect_s
        self._on_suspect = rest
        self._on_alive = wake
        self._waiting: dict[str, set[asyncio.Timeout]] = {}
        self._watchers: set[asyncio.Task[None]] = set()

    @contextlib.asynccontextmanager
    async def over(self, address: str) -> AsyncIterator[None]:
        """Monitor a host during the block, and raise `TimeoutError` if it goes silent."""
        async with asyncio.timeout(None) as timeout:
            timer = asyncio.get_running_loop().call_later(
                self._late_s, self._on_late_response, address, timeout
            )
            try:
                yield
            finally:
                timer.cancel()
                self._waiting.get(address, set()).discard(timeout)

    async def close(self) -> None:
        """Cancel all running probes."""
        if cancelled := [task for task in self._watchers if task.cancel()]:
            await asyncio.wait(cancelled)

    def _on_late_response(self, address: str, timeout: asyncio.Timeout) -> None:
        if address not in self._waiting:
            self._waiting[address] = set()
            task = asyncio.create_task(self._watch(address), name="thaiyyal.lookout")
            self._watchers.add(task)
            task.add_done_callback(self._watchers.discard)
        self._waiting[address].add(timeout)

    async def _watch(self, address: str) -> None:
        waiting = self._waiting[address]
        try:
            while waiting:
                async with asyncio.TaskGroup() as probes:
                    own = probes.create_task(self._probe(address))
                    await asyncio.wait([own], timeout=_SUSPECT_AFTER_S)
                    for other in () if own.done() else self._addresses:
                        if other != address:
                            self._on_suspect(other)
                            probes.create_task(self._report_if_alive(other))
                    if await own is None:
                        while waiting:
                            waiting.pop().reschedule(0)
                await asyncio.sleep(self._late_s if waiting else 0)
        finally:
            del self._waiting[address]

    async def _report_if_alive(self, address: str) -> None:
        if await self._probe(address):
            self._on_alive(address)

    async def _probe(self, address: str) -> bool | None:
        """Return True if the host accepts a connection, False if it refuses, and None if it is silent.

        A node that is shutting down refuses connections, but still sends its last responses.
        """
        url = urlsplit(address)
        try:
            async with asyncio.timeout(self._connect_s):
                connection, _ = await asyncio.get_running_loop().create_connection(
                    asyncio.Protocol, url.hostname or "", url.port or 443
                )
        except ConnectionRefusedError:
            return False
        except TimeoutError, OSError:
            return None
        connection.close()
        return True
