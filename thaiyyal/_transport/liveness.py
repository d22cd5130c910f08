"""Whether the host that owes an answer is still there. One that has lost its power closes no connection.

When an answer is late, the host is asked for a new connection, which its kernel gives however busy the node is. Without
one the calls that wait there are given up, to be repeated at another address. Those are asked meanwhile, all at once:
a region takes several of them along.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final
from urllib.parse import urlsplit

_SUSPECT_AFTER_S: Final = 0.5
"""No way around the earth takes longer: the other addresses are asked only after that."""


class HostLivenessMonitor:
    """Of one client. It costs a timer for each call until an answer is late."""

    def __init__(
        self,
        addresses: Sequence[str],
        *,
        late_s: float,
        connect_s: float,
        rest: Callable[[str], None],
        wake: Callable[[str], None],
    ) -> None:
        """`rest` is told the addresses that are in doubt, and `wake` those of them that turn out to be there."""
        self._addresses = addresses
        self._late_s = late_s
        self._connect_s = connect_s
        self._on_suspect = rest
        self._on_alive = wake
        self._waiting: dict[str, set[asyncio.Timeout]] = {}
        self._watchers: set[asyncio.Task[None]] = set()

    @contextlib.asynccontextmanager
    async def over(self, address: str) -> AsyncIterator[None]:
        """Raises TimeoutError out of the block when that host is found silent."""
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
        """No look goes on."""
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
        """None: silence. False: it refuses, as a node does that stops and still gives its last answers."""
        url = urlsplit(address)
        try:
            async with asyncio.timeout(self._connect_s):
                connection, _ = await asyncio.get_running_loop().create_connection(
                    asyncio.Protocol, url.hostname or "", url.port or 443
                )
        except ConnectionRefusedError:
            return False
        except (TimeoutError, OSError):
            return None
        connection.close()
        return True
