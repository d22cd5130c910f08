"""`client.partitions` and `client.tenants`: the cluster's partitions, and the moves of tenants between them.

For example:

    await client.partitions.create("eu", within=["eu-west"])
    async for tenant in client.tenants.follow(await client.tenants.move("shop-eu", to="eu")):
        print(tenant.move and tenant.move.phase)
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Final

from thaiyyal._generated.partitions import ClusterPartition as ClusterPartition
from thaiyyal._generated.partitions import PartitionRequests, TenantFields, TenantRequests
from thaiyyal._generated.partitions import PartitionVoter as PartitionVoter
from thaiyyal._generated.partitions import TenantMove as TenantMove
from thaiyyal._transport.connection import ClusterConnection

_POLL_S: Final = 0.25


class Tenant(TenantFields):
    """A tenant, and the partition in which it lives."""

    __slots__ = ()

    @property
    def is_moving(self) -> bool:
        """Whether a move is running, including its cleanup in the source."""
        return self.move is not None and self.move.ended_at is None


class PartitionCalls(PartitionRequests):
    """The methods of `client.partitions`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection


class TenantCalls(TenantRequests):
    """The methods of `client.tenants`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def follow(self, tenant: Tenant) -> AsyncIterator[Tenant]:
        """Yield the tenant now and whenever its move progresses, until the move has ended."""
        yield tenant
        while tenant.is_moving:
            await asyncio.sleep(_POLL_S)
            before, tenant = tenant, await self.get(tenant.tenant)
            if tenant != before:
                yield tenant
