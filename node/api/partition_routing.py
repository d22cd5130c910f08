"""Chooses the partition that authorizes a call, and the one that handles it.

A node has one listening socket, and one `ApiServer` for each partition that it runs. The caller's tenant selects the
partition, unless the route has another `scope` (route_spec.py).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from node.api.route_spec import RouteSpec
from node.authorization.permissions import Permission
from node.caller import ANY_EPOCH, Caller
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.partitions.local import LocalPartitions
from node.errors import NotFound, OutsideRegion, Unavailable, WrongPartition
from thaiyyal._backoff import backoff_s

if TYPE_CHECKING:
    from node.api.server import ApiServer

PARTITION_HEADER: Final = "X-Thaiyyal-Partition"
PARTITION_WAIT_S: Final = 10.0
"""The time that a request waits for its tenant to arrive in a partition, or for that partition to start here."""


class Destination(NamedTuple):
    """The servers for one call, and the caller with the epoch of its tenant."""

    authorizer: ApiServer
    handler: ApiServer
    caller: Caller


class PartitionRouter:
    """Routes calls to the servers of a node's partitions, which all share one instance."""

    def __init__(self, partitions: LocalPartitions, default: ApiServer, region: str) -> None:
        self.partitions = partitions
        self.default = default
        self.servers: dict[str, ApiServer] = {DEFAULT_PARTITION: default}
        self._region = region

    async def locate(
        self, route: RouteSpec, parameters: Mapping[str, str], headers: Mapping[str, str], caller: Caller
    ) -> Destination:
        """Return the destination of a call. Raises `OutsideRegion`, `NotFound` or `Unavailable`.

        The rules, grants and change requests of a tenant are stored in its partition, which therefore also authorizes
        the tenant's calls to routes that another partition handles.
        """
        directory = self.partitions.directory
        if route.scope == "tenant":
            named = route.tenant_in_path(parameters) if route.tenant_in_path else parameters.get("tenant")
            handler = await self.server_of(directory.placement_of(named or caller.tenant).partition)
        else:
            named = headers.get(PARTITION_HEADER) if route.scope == "partition" else None
            handler = await self.server_of(named or DEFAULT_PARTITION)
        if route.permission is Permission.OPEN or (
            route.permission is Permission.LOOK and route.scope != "tenant"
        ):
            is_own = route.scope == "tenant" and named in (None, caller.tenant)
            if not is_own:  # No rule of the caller's tenant applies.
                return Destination(handler, handler, replace(caller, epoch=ANY_EPOCH))
        placement = directory.placement_of(caller.tenant)
        authorizer = await self.server_of(placement.partition)
        return Destination(authorizer, handler, replace(caller, epoch=placement.epoch))

    @property
    def is_partitioned(self) -> bool:
        """Whether calls need `locate`."""
        directory = self.partitions.directory
        return bool(directory.partitions or directory.tenants)

    def home_of(self, tenant: str) -> ApiServer:
        """Return the server of a tenant's partition, or that of `default` if this node does not run it."""
        return self.servers.get(self.partitions.directory.placement_of(tenant).partition, self.default)

    async def update_shared_data(self, *, with_payloads: bool = False) -> None:
        """Wait briefly until the other partitions have a change to the shared data."""
        default = self.partitions.contexts.get(DEFAULT_PARTITION)
        if default is not None and self.partitions.directory.partitions:
            await default.partition_calls.update_shared_data(with_payloads=with_payloads)

    async def server_of(self, name: str) -> ApiServer:
        """Return the server of a partition, waiting for it to start. Raises the errors of `locate`."""
        if (server := self.servers.get(name)) is not None:
            return server
        if name not in self.partitions.directory.partitions:
            await self.partitions.refresh()
        partition = self.partitions.directory.partitions.get(name)
        if partition is None:
            raise NotFound(
                f"there is no partition {name[:80]!r}; `thaiyyal-node cluster partitions list` lists them"
            )
        if not partition.allows(self._region):
            raise OutsideRegion(
                f"the data of partition {name} must stay in {', '.join(partition.within)}, and this node is "
                f"in {self._region or 'no region'}"
            )
        try:
            async with asyncio.timeout(PARTITION_WAIT_S):
                while name not in self.servers:
                    if name in self.partitions.failures:
                        raise Unavailable(self.partitions.failures[name])
                    if name not in self.partitions.directory.partitions:
                        raise Unavailable(f"partition {name} has just been deleted; send the request again")
                    await self.partitions.changed.wait()
        except TimeoutError:
            raise Unavailable(f"partition {name} has not started on this node yet") from None
        return self.servers[name]

    async def wait_to_retry(self, error: WrongPartition, tries: int, waited_s: float) -> None:
        """Update the directory after a partition has refused a tenant. Raises `Unavailable` if it is too late."""
        if waited_s >= PARTITION_WAIT_S:
            raise Unavailable(error.message) from None
        if not tries:
            await self.partitions.refresh()
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(backoff_s(tries, 0.02, 0.25)):
                await self.partitions.changed.wait()
