"""Chooses the partition that authorizes a call, and the one that handles it.

A node has one listening socket, and one `ApiServer` for each partition that it runs. The caller's tenant selects the
partition, unless the route has another `scope` (route_spec.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextvars import ContextVar
from typing import Final, NamedTuple, Protocol

from msgspec.structs import replace

from node.api.audit.call_reports import is_read_only_route
from node.api.dependencies import ApiDependencies
from node.api.residency import DirectoryGate, outside_region_error
from node.api.route_spec import RouteSpec
from node.api.tenant_locator import PARTITION_WAIT_S, TenantLocator
from node.authorization.caller import ANY_EPOCH, NAMED_TENANT, Caller
from node.authorization.permissions import Permission
from node.cluster.partitions.directory import DEFAULT_PARTITION, unknown_partition_text
from node.cluster.partitions.local import LocalPartitions
from node.errors import NotFound, Unavailable

PARTITION_HEADER: Final = "X-Thaiyyal-Partition"

is_repeatable: Final = ContextVar("thaiyyal_is_repeatable", default=False)
"""Whether the running handler only reads. It is then repeated, so that it never mixes the data of two partitions."""


class PartitionServer(Protocol):
    """The required subset of `node.api.server.ApiServer`."""

    @property
    def node(self) -> ApiDependencies: ...


class Destination[S: PartitionServer](NamedTuple):
    """The servers for one call, and the caller with the epoch of its tenant."""

    authorizer: S
    handler: S
    caller: Caller


class PartitionRouter[S: PartitionServer]:
    """Routes calls to the servers of a node's partitions, which all share one instance."""

    def __init__(self, partitions: LocalPartitions, default: S, region: str) -> None:
        self.partitions = partitions
        self.default = default
        self.servers: dict[str, S] = {DEFAULT_PARTITION: default}
        self.locator = TenantLocator(partitions)
        self._region = region
        self.gate = DirectoryGate(partitions)

    async def locate(
        self, route: RouteSpec, parameters: Mapping[str, str], headers: Mapping[str, str], caller: Caller
    ) -> Destination[S]:
        """Return the destination of a call. Raises `OutsideRegion`, `NotFound` or `Unavailable`.

        The rules, grants and change requests of a tenant are stored in its partition, which therefore also authorizes
        the tenant's calls to routes that another partition handles.
        """
        directory = self.locator
        is_repeatable.set(is_read_only_route(route))
        if route.scope == "tenant":
            named = tenant_in_path(route, parameters)
            handler = await self.server_of(directory.placement_of(named or caller.tenant).partition)
        else:
            named = headers.get(PARTITION_HEADER) if route.scope == "partition" else None
            handler = await self.server_of(named or DEFAULT_PARTITION)
        if route.permission is Permission.OPEN or (
            route.permission is Permission.VIEW and route.scope != "tenant"
        ):
            is_own = route.scope == "tenant" and named in (None, caller.tenant)
            if not is_own:  # No rule of the caller's tenant applies.
                return Destination(
                    handler,
                    handler,
                    replace(caller, epoch=NAMED_TENANT if route.scope == "tenant" else ANY_EPOCH),
                )
        placement = directory.placement_of(caller.tenant)
        authorizer = await self.server_of(placement.partition)
        return Destination(authorizer, handler, replace(caller, epoch=placement.epoch))

    @property
    def is_partitioned(self) -> bool:
        """Whether calls need `locate`."""
        directory = self.partitions.directory
        return bool(directory.partitions or directory.tenants)

    def check_replica(self, server: S, caller: Caller) -> None:
        """Raise `WrongPartition` if this node has partial data of the caller's tenant, which handlers might read."""
        context = self.partitions.contexts.get(server.node.partition.name)
        if caller.epoch >= 0 and context and context.coordinator and not context.watch.is_standby():
            context.coordinator.state.tenant_homes.check_tenant(caller.tenant)

    def home_of(self, tenant: str) -> S:
        """Return the server of a tenant's partition, or that of `default` if this node does not run it."""
        return self.servers.get(self.locator.placement_of(tenant).partition, self.default)

    async def update_shared_data(self, *, with_payloads: bool = False) -> None:
        """Wait briefly until the other partitions have a change to the shared data."""
        default = self.partitions.contexts.get(DEFAULT_PARTITION)
        if default is not None and self.partitions.directory.partitions:
            await default.partition_calls.update_shared_data(with_payloads=with_payloads)

    async def server_of(self, name: str) -> S:
        """Return the server of a partition, waiting for it to start. Raises the errors of `locate`."""
        if (server := self.servers.get(name)) is not None:
            return server
        if name not in self.partitions.directory.partitions:
            await self.partitions.refresh()
        partition = self.partitions.directory.partitions.get(name)
        if partition is None:
            raise NotFound(unknown_partition_text(name))
        if name not in self.partitions.staged:
            partition.check_present()
        if not partition.allows(self._region):
            raise outside_region_error(self.partitions, partition, self._region)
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


def tenant_in_path(route: RouteSpec, parameters: Mapping[str, str]) -> str | None:
    """Return the tenant that a call's path names, if it names one."""
    return route.tenant_in_path(parameters) if route.tenant_in_path else parameters.get("tenant")
