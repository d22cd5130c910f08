"""Decides how long the leader waits for a silent worker's unrepeatable writes, after its lease has ended.

Nothing else may run such a write, so giving it up early only puts it in doubt. The wait ends sooner if the worker's
host refuses connections to the cluster port, which shows that its process has died. A paused process still accepts
them.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final

from node.coordinator.leader.leader import Leader
from node.coordinator.state.limits import WORKER_LEASE_S_MIN
from node.schema.feature_levels import LEVEL_0_24

PROBE_S: Final = 0.5
"""The interval between the connection attempts to one silent worker, and the time limit of each."""


async def is_port_closed(address: str) -> bool:
    """Return whether the host at `host:port` is reachable, and refuses the connection."""
    host, _, port = address.rpartition(":")
    try:
        async with asyncio.timeout(PROBE_S):
            transport, _ = await asyncio.get_running_loop().create_connection(
                asyncio.Protocol, host.strip("[]"), int(port)
            )
    except (OSError, ValueError) as error:
        return isinstance(error, ConnectionRefusedError)
    transport.abort()
    return False


class WriteGrace:
    """Holds the timeouts that the cluster has configured, and the workers whose processes are known to have died."""

    def __init__(
        self,
        leader: Leader,
        is_dead: Callable[[str], Awaitable[bool]] | None,
        spawn: Callable[[Coroutine[Any, Any, None], str], None],
    ) -> None:
        self._leader = leader
        self._is_dead = is_dead
        self._spawn = spawn
        self._loop = asyncio.get_running_loop()
        self._inherited, self._inherited_until = leader.state.limits, -math.inf
        self._probed_at: dict[str, float] = {}
        self._dead_at: dict[str, float] = {}

    def lead(self) -> None:
        """Start a term. The previous leader's timeouts apply until everything that it has granted has expired."""
        self._inherited = limits = self._leader.state.limits
        self._inherited_until = self._loop.time() + 2 * max(limits.worker_lease_s, limits.write_grace_s)
        self._probed_at.clear()
        self._dead_at.clear()

    def longer_s(self) -> tuple[float, float]:
        """Return the leader's waits beyond the shortest lease: for any task, and for unrepeatable writes."""
        if self._leader.cluster_level < LEVEL_0_24:
            return 0.0, 0.0
        now = self._leader.state.limits
        before = self._inherited if self._loop.time() < self._inherited_until else now
        lease_s = max(now.worker_lease_s, before.worker_lease_s)
        grace_s = max(now.write_grace_s, before.write_grace_s, lease_s)
        return lease_s - WORKER_LEASE_S_MIN, grace_s - WORKER_LEASE_S_MIN

    def has_died(self, node_id: str, since: float) -> bool:
        """Return whether the node's process was found dead after the event loop time `since`. If not, look again."""
        now, member = self._loop.time(), self._leader.membership.members.get(node_id)
        if self._dead_at.get(node_id, -math.inf) >= since:
            return True
        if member is not None and now - self._probed_at.get(node_id, -math.inf) >= PROBE_S:
            self._probed_at[node_id] = now
            self._spawn(self._probe(node_id, member.address, now), f"probe {node_id}")
        return False

    async def _probe(self, node_id: str, address: str, started_at: float) -> None:
        if self._is_dead is not None and await self._is_dead(address):
            self._dead_at[node_id] = started_at
