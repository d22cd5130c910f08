"""Finds the partition of a tenant after another partition has refused it, without waiting for the directory."""

from __future__ import annotations

import asyncio
import contextvars
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, TypeVar

from msgspec.structs import replace

from node.api.shared.queries import GetTenantHome
from node.caller import Caller, acting_as, current_caller
from node.cluster.partitions.directory import DEFAULT_PARTITION, TenantPlacement
from node.cluster.partitions.local import LocalPartitions
from node.cluster.rpc.forwarding import continuing_in_doubt
from node.errors import OutcomeUnknown, ThaiyyalError, Unavailable, WrongPartition
from thaiyyal._backoff import backoff_s

if TYPE_CHECKING:
    from node.api.server import ApiServer

T = TypeVar("T")

PARTITION_WAIT_S: Final = 10.0
"""The time that a request waits for its tenant to arrive in a partition, or for that partition to start here."""
_ASK_S: Final = 2.0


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
            async with asyncio.timeout(_ASK_S):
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


class Pursuit:
    """Follows a tenant from partition to partition, for one call."""

    def __init__(self, server: ApiServer, tenant: str) -> None:
        """Begin after `server` has refused the tenant."""
        self._routing = server.routing
        self._tenant = tenant
        self._partition = server.node.partition.name
        self._epoch = 0
        self._first_at = self._last_at = time.monotonic()
        self._tries = 0
        self._in_doubt = False

    async def wait(self, error: WrongPartition) -> None:
        """Wait until another try is worthwhile. Raises `Unavailable` if the tenant is paused for too long."""
        locator, now = self._routing.locator, time.monotonic()
        if now - self._last_at > _ASK_S:  # The last try was a long wait or a stream, so this is another move.
            self._first_at, self._tries = now, 0
        if now - self._first_at >= PARTITION_WAIT_S:
            raise Unavailable(error.message) from None
        if self._tries > 1:
            await asyncio.sleep(backoff_s(self._tries - 2, 0.01, 0.1))
        self._tries += 1
        if locator.placement_of(self._tenant).partition == self._partition:
            await locator.look_up(self._tenant)
        placement = locator.placement_of(self._tenant)
        self._partition, self._epoch, self._last_at = placement.partition, placement.epoch, time.monotonic()

    async def next_server(self, error: WrongPartition) -> ApiServer:
        """Return the server for the next try. Raises `Unavailable` or `OutsideRegion`."""
        await self.wait(error)
        return await self._routing.server_of(self._partition)

    def routed(self, caller: Caller | None) -> Caller | None:
        """Return the caller with the epoch for the next try."""
        is_routed = caller is not None and caller.epoch >= 0 and caller.tenant == self._tenant
        return replace(caller, epoch=self._epoch) if caller is not None and is_routed else caller

    async def run(self, error: WrongPartition, work: Callable[[ApiServer], Awaitable[T]]) -> T:
        """Repeat `work` until a partition accepts it. Raises its errors, those of `next_server` or `OutcomeUnknown`."""
        while True:
            self._in_doubt = self._in_doubt or error.in_doubt
            try:
                server = await self.next_server(error)
            except ThaiyyalError as failure:
                if not self._in_doubt:
                    raise
                text = f"the request may or may not have taken effect ({failure.message})"
                raise OutcomeUnknown(f"{text}; retry it with the same idempotency key") from None
            before = continuing_in_doubt.set(self._in_doubt)
            try:
                with acting_as(self.routed(current_caller())):
                    return await work(server)
            except WrongPartition as refusal:
                error = refusal
            finally:
                continuing_in_doubt.reset(before)
