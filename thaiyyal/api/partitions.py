"""`client.partitions` and `client.tenants`: the cluster's partitions, and the moves of tenants between them.

For example:

    await client.partitions.create("eu", within=["eu-west"])
    async for tenant in client.tenants.follow(await client.tenants.move("shop-eu", to="eu")):
        print(tenant.move and tenant.move.phase)
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Literal
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode, decode_all
from thaiyyal._transport.paging import page_query

_POLL_S: Final = 0.25


@dataclass(frozen=True, slots=True)
class PartitionVoter:
    """One voter of a partition. `region` is empty if the node has none."""

    id: str
    region: str
    live: bool
    witness: bool = False


@dataclass(frozen=True, slots=True)
class ClusterPartition:
    """A partition: one Raft group, and the tenants that it serves.

    `survive` is the setting, and `survives` is the largest loss that the live voters can take now: `region`, `node` or
    `nothing`. If the leader does not respond, `problem` says why, and the fields that only a leader knows are None.
    """

    name: str
    home: str | None
    within: tuple[str, ...]
    survive: str
    leader_id: str | None
    leader_region: str | None
    voters: tuple[PartitionVoter, ...]
    survives: str | None
    does_not_survive: str | None
    as_requested: bool
    commit_ms: float | None
    tenants: int | None
    executions_live: int | None
    next: str  # the change to the voters that is running or blocked
    problem: str | None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class TenantMove:
    """The running or latest move of a tenant.

    While it runs, `phase` is `starting`, `copying`, `paused`, `cleaning_up`, `abandoning` or `unknown`. It ends as
    `completed`, `abandoned` or `recovered`. `pause_ms` is the time for which the tenant's requests had to wait.
    """

    source: str
    target: str
    phase: str
    attempt: int
    started_at: str
    ended_at: str | None
    copied_bytes: int
    remaining_items: int | None
    pause_ms: int | None
    error: str | None


@dataclass(frozen=True, slots=True)
class Tenant:
    """A tenant, and the partition in which it lives."""

    tenant: str
    partition: str
    epoch: int
    move: TenantMove | None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)

    @property
    def is_moving(self) -> bool:
        """Whether a move is running, including its cleanup in the source."""
        return self.move is not None and self.move.ended_at is None


class PartitionCalls:
    """The methods of `client.partitions`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def list(self) -> tuple[ClusterPartition, ...]:
        """Return the partitions, with `default` first."""
        response = await self._connection.call("GET", "/v1/cluster/partitions")
        return decode_all(ClusterPartition, response["partitions"])

    async def create(
        self,
        name: str,
        *,
        home: str = "",
        within: Sequence[str] = (),
        survive: Literal["node", "region"] = "node",
    ) -> ClusterPartition:
        """Create a partition. This returns while its voters are still being added.

        `home` is the region of its leader. With `within`, its data stays in those regions.
        """
        body = {"name": name, "home": home, "within": [*within], "survive": survive}
        response = await self._connection.call("POST", "/v1/cluster/partitions", body=body, repeatable=False)
        return decode(ClusterPartition, response)

    async def delete(self, name: str, *, force: bool = False) -> None:
        """Delete a partition that has no tenants. With `force`, it need not respond."""
        path, query = f"/v1/cluster/partitions/{quote(name, safe='')}", {"force": "1"} if force else {}
        await self._connection.call("DELETE", path, query=query, repeatable=False)


class TenantCalls:
    """The methods of `client.tenants`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def list(
        self, *, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[Tenant, ...], str | None]:
        """Return a page of the tenants that are outside `default` or are moving, and the cursor for the next page."""
        response = await self._connection.call("GET", "/v1/tenants", query=page_query(limit, cursor))
        return decode_all(Tenant, response["tenants"]), response["cursor"]

    async def get(self, name: str) -> Tenant:
        """Return a tenant's partition, and its running or latest move."""
        return decode(Tenant, await self._connection.call("GET", _path(name)))

    async def move(self, name: str, *, to: str) -> Tenant:
        """Start moving a tenant to another partition. The tenant keeps working, and `follow` waits for the end."""
        return decode(Tenant, await self._connection.call("POST", _path(name, "/move"), body={"to": to}))

    async def follow(self, tenant: Tenant) -> AsyncIterator[Tenant]:
        """Yield the tenant now and whenever its move progresses, until the move has ended."""
        yield tenant
        while tenant.is_moving:
            await asyncio.sleep(_POLL_S)
            before, tenant = tenant, await self.get(tenant.tenant)
            if tenant != before:
                yield tenant

    async def cancel_move(self, name: str) -> Tenant:
        """Abandon a move. This fails with `conflict` if the target already serves the tenant."""
        return decode(Tenant, await self._connection.call("DELETE", _path(name, "/move"), repeatable=False))

    async def recover(self, name: str) -> Tenant:
        """Resume a paused tenant in its source partition, because the target of its move is permanently lost."""
        return decode(Tenant, await self._connection.call("POST", _path(name, "/recover"), repeatable=False))


def _path(tenant: str, action: str = "") -> str:
    return f"/v1/tenants/{quote(tenant, safe='')}{action}"
