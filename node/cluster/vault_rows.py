"""A node's view of each tenant's vault: encrypted rows, linked secrets, connections and access policies.

A node reads them from its replica, or from the leader if the replica is behind. Each task batch carries the log index
of the last change, and a task is not given to a runner until the node has caught up with it. Heartbeat responses carry
the same index, for tasks that are already running.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, Protocol

import msgspec
from msgspec import Struct

from node.cluster.rpc.leader_client import LeaderClient
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.resources.vault import RowKind, VaultRow, links_in
from node.errors import Conflict, NotLeader, OutcomeUnknown, Unavailable

ROWS: Final = "vault.rows"  # served by a replica, usually the leader; the payload is a tenant
TENANTS: Final = "vault.tenants"  # served by the leader
PUT: Final = "vault.put"  # served by the leader
DELETE: Final = "vault.delete"  # served by the leader

_PATIENCE_S: Final = 10.0

Rows = Mapping[tuple[str, str], VaultRow]


class VaultRowsResponse(Struct, frozen=True, array_like=True):
    """The vault rows and policies of a tenant, as of the log entry `index`."""

    index: int
    rows: list[tuple[str, str, VaultRow]]  # kind, name, row
    rules: tuple[str, ...] = ()  # the cluster-wide policies, then the tenant's own


class VaultPutRequest(Struct, frozen=True, array_like=True):
    """See `commands.PutVaultRow`."""

    tenant: str
    kind: RowKind
    name: str
    value: bytes
    instead_of: bytes | None


class VaultDeleteRequest(Struct, frozen=True, array_like=True):
    """See `commands.DeleteSecret`."""

    tenant: str
    name: str
    force: bool = False


class RpcRegistrar(Protocol):
    """The method of `node.peers.rpc.PeerRpc` that registers handlers."""

    def serve(self, method: str, handler: Callable[[str, bytes], Awaitable[bytes]]) -> None: ...


_encode: Final = msgspec.msgpack.Encoder().encode
_decode_rows: Final = msgspec.msgpack.Decoder(VaultRowsResponse).decode
_decode_put: Final = msgspec.msgpack.Decoder(VaultPutRequest).decode
_decode_delete: Final = msgspec.msgpack.Decoder(VaultDeleteRequest).decode
_decode_tenants: Final = msgspec.msgpack.Decoder(list[str]).decode


class VaultRows:
    """Reads and caches vault rows, which `VaultManager` decrypts. The synchronous methods make no remote calls."""

    def __init__(
        self, calls: RpcRegistrar, leader_client: LeaderClient, coordinator: Coordinator | None
    ) -> None:
        self._leader_client = leader_client
        self._coordinator = coordinator
        self._changed_at = 0
        self._fetched: dict[str, tuple[int, Rows]] = {}
        self._fetched_rules: dict[str, tuple[str, ...]] = {}
        self._fetched_at: dict[str, float] = {}
        self._has_fetched_data = False
        self._links: dict[str, tuple[tuple[int, int], dict[str, str]]] = {}  # with their revision
        if coordinator is not None:
            calls.serve(ROWS, self._on_rows)
            calls.serve(TENANTS, self._on_tenants)
            calls.serve(PUT, self._on_put)
            calls.serve(DELETE, self._on_delete)

    # ---- rows -------------------------------------------------------------------------------------------------

    def _known(self, tenant: str) -> tuple[int, Rows]:
        """Return (log index, rows) for a tenant, from the replica or the cache, whichever is newer."""
        fetched = self._fetched.get(tenant, _NOTHING)
        if self._coordinator is not None:
            replica = self._coordinator.replica
            if replica.applied_index >= fetched[0]:
                return replica.applied_index, replica.state.vault.of_tenant(tenant)
        return fetched

    def rows_of(self, tenant: str) -> Rows:
        """Return the tenant's latest known rows. Do not modify the result."""
        return self._known(tenant)[1]

    def changed_at(self, index: int) -> None:
        """Record that the vault changed at or before this log index.

        0 means that a new leader knows of no change. It may have started from a snapshot that was taken after the last
        policy was deleted, so any data held here is fetched again.
        """
        if not index:
            indexes = [
                at for tenant, (at, rows) in self._fetched.items() if rows or self._fetched_rules[tenant]
            ]
            replica = self._coordinator.replica if self._coordinator is not None else None
            if replica is not None and replica.state.rights.texts:
                indexes.append(replica.applied_index)
            index = max(indexes, default=-1) + 1
        self._changed_at = max(self._changed_at, index)

    def is_behind(self, tenant: str) -> bool:
        """Return whether the tenant may have a change that this node has not seen."""
        return self._changed_at > 0 and self._known(tenant)[0] < self._changed_at

    async def catch_up(self, tenant: str) -> None:
        """Fetch the tenant's rows from the leader. Raises `Unavailable`."""
        await self._fetch(tenant)
        if tenant != CLUSTER and CLUSTER in self._fetched:  # the change may be in the cluster's own rows
            await self._fetch(CLUSTER)

    async def _fetch(self, tenant: str) -> None:
        self._fetched_at[tenant] = asyncio.get_running_loop().time()
        near = (
            await self._leader_client.call_local_replica(ROWS, tenant.encode())
            if self._leader_client.is_cut_off()
            else None
        )
        response = _decode_rows(near or await self._call_leader(ROWS, tenant.encode()))
        if response.index >= self._fetched.get(tenant, _NOTHING)[0]:
            self._fetched[tenant] = response.index, {(kind, name): row for kind, name, row in response.rows}
            self._fetched_rules[tenant] = response.rules
            self._has_fetched_data |= bool(response.rows or response.rules)

    def holds_nothing(self) -> bool:
        """Return whether a quick check proves that no tenant has policies or linked secrets. Called per
        Python task.
        """
        if self._has_fetched_data or self._coordinator is None:
            return not self._has_fetched_data
        state = self._coordinator.replica.state
        return not state.rights.texts and not state.vault.rows

    def rule_texts(self, tenant: str) -> tuple[str, ...]:
        """Return the cluster-wide access policies, followed by the tenant's own."""
        if self._coordinator is not None:
            replica = self._coordinator.replica
            if replica.applied_index >= self._fetched.get(tenant, _NOTHING)[0]:
                return replica.state.rights.texts_for(tenant)
        return self._fetched_rules.get(tenant, ())

    def links(self, tenant: str) -> Mapping[str, str]:
        """Map the name of each external secret to its location. Called per Python task."""
        rows = self._known(tenant)[1]
        if not rows:
            return {}
        revision, known = self._revision(tenant), self._links.get(tenant)
        if known is None or known[0] != revision:
            known = self._links[tenant] = revision, links_in(rows)
        return known[1]

    def _revision(self, tenant: str) -> tuple[int, int]:
        """Return a value that changes whenever `_known` may return different rows."""
        replica = self._coordinator.replica if self._coordinator is not None else None
        fetched = self._fetched.get(tenant, _NOTHING)[0]
        if replica is not None and replica.applied_index >= fetched:
            return 0, replica.vault_index
        return 1, fetched

    # ---- the leader -------------------------------------------------------------------------------------------

    async def _call_leader(self, method: str, payload: bytes) -> bytes:
        """Call the leader, with retries. Raises the leader's error or `Unavailable`."""
        try:
            return await self._leader_client.call(method, payload, patience_s=_PATIENCE_S, repeatable=True)
        except (NotLeader, OutcomeUnknown) as error:
            raise Unavailable(error.message) from None

    async def _tenants(self) -> list[str]:
        """Return the tenants that have vault rows."""
        return _decode_tenants(await self._call_leader(TENANTS, b""))

    async def _delete(self, tenant: str, name: str, force: bool) -> None:
        await self._call_leader(DELETE, _encode(VaultDeleteRequest(tenant, name, force)))

    async def _put(self, call: VaultPutRequest) -> None:
        payload = _encode(call)
        try:
            await self._call_leader(PUT, payload)
        except Conflict:
            await self.catch_up(call.tenant)
            row = self._known(call.tenant)[1].get((call.kind, call.name))
            if row is None or row.value != call.value:
                raise  # an equal value means that an earlier attempt succeeded
        else:
            await self.catch_up(call.tenant)

    async def _on_rows(self, caller: str, payload: bytes) -> bytes:
        await self._leading().commands.read_barrier()
        return await self.rows_here(payload)

    async def rows_here(self, payload: bytes) -> bytes:
        """Return a tenant's rows from this replica. Nodes without one use this while their region is cut off."""
        assert self._coordinator is not None, "served by nodes with a replica"
        replica = self._coordinator.replica
        tenant = payload.decode()
        rows = [(kind, name, row) for (kind, name), row in replica.state.vault.of_tenant(tenant).items()]
        return _encode(VaultRowsResponse(replica.applied_index, rows, replica.state.rights.texts_for(tenant)))

    async def _on_tenants(self, caller: str, payload: bytes) -> bytes:
        coordinator = self._leading()
        await coordinator.commands.read_barrier()
        return _encode(coordinator.replica.state.vault.tenants())

    async def _on_put(self, caller: str, payload: bytes) -> bytes:
        call = _decode_put(payload)
        await self._leading().cluster.put_encrypted(
            call.tenant, call.kind, call.name, call.value, instead_of=call.instead_of
        )
        return b""

    async def _on_delete(self, caller: str, payload: bytes) -> bytes:
        call, leader = _decode_delete(payload), self._leading()
        await leader.commands.read_barrier()
        if leader.state.vault.secret_named(call.tenant, call.name) in leader.state.vault.rows:
            await leader.dependents.check_unused(call.tenant, "secret", call.name, force=call.force)
        await leader.cluster.delete_secret(call.tenant, call.name)
        return b""

    def _leading(self) -> Coordinator:
        assert self._coordinator is not None, "served by nodes with a replica"
        if not self._coordinator.is_leading:
            raise NotLeader("this node is not the leader; nothing was changed")
        return self._coordinator


_NOTHING: Final[tuple[int, Rows]] = (0, {})
