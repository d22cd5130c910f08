"""Finds the partition of a tenant after another partition has refused it, without waiting for the directory."""

from __future__ import annotations

import asyncio
import contextvars
from contextlib import suppress
from typing import Final

from node.api.shared.queries import GetTenantHome
from node.cluster.partitions.directory import DEFAULT_PARTITION, TenantPlacement
from node.cluster.partitions.local import LocalPartitions
from node.errors import ThaiyyalError

PARTITION_WAIT_S: Final = 10.0
"""The time that a request waits for its tenant to arrive in a partition, or for that partition to start here."""
LOOKUP_S: Final = 2.0
"""The time limit of one lookup."""


class TenantLocator:
    """Adds what the partitions themselves have said to the node's directory. A node has one instance."""

    def __init__(self, partitions: LocalPartitions) -> None:
        self._partitions = partitions
        self._newer: dict[str, TenantPlacement] = {}
        self._lookups: dict[str, asyncio.Task[None]] = {}

    def placement_of(self, tenant: str) -> TenantPlacement:
        """Return the newest placement of a tenant that this node knows."""
        listed = self._partitions.directory.placement_of(tenant)
        if self._newer and (newer := self._newer.get(tenant)) is not None:
            if newer.epoch > listed.epoch:
                return newer
            del self._newer[tenant]
        return listed

    async def look_up(self, tenant: str) -> None:
        """Update a tenant's placement. If the tenant is paused, wait briefly for that to end. This never raises."""
        task = self._lookups.get(tenant)
        if task is None:  # One lookup serves all calls that wait for the tenant.
            task = asyncio.create_task(
                self._ask(tenant), name="api.tenant_home", context=contextvars.Context()
            )
            task.add_done_callback(lambda _: self._lookups.pop(tenant))
            self._lookups[tenant] = task
        await asyncio.shield(task)

    async def _ask(self, tenant: str) -> None:
        name = self.placement_of(tenant).partition
        with suppress(ThaiyyalError, TimeoutError):
            async with asyncio.timeout(LOOKUP_S):
                context = self._partitions.contexts.get(name)
                home = None if context is None else await context.call_leader(GetTenantHome(tenant))
                if home is None or home.phase == "refused":
                    await self._partitions.refresh()
                elif home.phase == "released":
                    self._newer[tenant] = TenantPlacement(home.other, home.epoch)
                    if home.other not in (DEFAULT_PARTITION, *self._partitions.directory.partitions):
                        await self._partitions.refresh()
                elif home.is_served:
                    self._newer[tenant] = TenantPlacement(name, home.arrived_in)
