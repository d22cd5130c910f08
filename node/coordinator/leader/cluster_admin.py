"""Administers the cluster: join tokens, members, the feature level, named HTTP clients, and encrypted vault rows."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.caller import Caller
from node.coordinator.run import commands as c
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.cluster.members import (
    ClusterMember,
    Role,
    StoredJoinToken,
    TokenRole,
    secret_hash,
    token_id,
)
from node.coordinator.state.cluster.trust import Trust
from node.coordinator.state.feature_levels import level_support
from node.errors import RequestInvalid
from node.feature_levels import BASE_LEVEL, CLASSIFICATION_LEVEL, COST_LEVEL
from node.tenants import key_of, name_of, own_tenant

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator
    from node.coordinator.state.resources.vault import RowKind

TOKEN_SECRET_BYTES: Final = 20  # 160 bits: unguessable, but short enough to type.


async def create_token(
    coordinator: Coordinator, role: TokenRole, ttl_s: float, uses: int, note: str = ""
) -> tuple[bytes, StoredJoinToken]:
    """Create a join token, and return its secret and its record. The secret is not stored anywhere."""
    if not 0 < ttl_s <= coordinator.settings.token_ttl_s_max:
        text = f"a token may be valid for up to {coordinator.settings.token_ttl_s_max:g} s, not {ttl_s:g} s"
        raise RequestInvalid(text)
    if uses < 1:
        raise RequestInvalid(f"a token is good for at least one node, not {uses}")
    secret = coordinator._rng.randbytes(TOKEN_SECRET_BYTES)
    expires_at = coordinator.cluster_clock.now() + ttl_s
    token: StoredJoinToken = await coordinator.propose(
        c.CreateToken(secret_hash(secret), role, expires_at, uses, note), size=len(note)
    )
    return secret, token


async def list_tokens(coordinator: Coordinator) -> list[StoredJoinToken]:
    """Return the join tokens, oldest first. Expired and used-up tokens remain until their space is needed."""
    await coordinator.read_barrier()
    tokens = coordinator.replica.state.membership.tokens.values()
    return sorted(tokens, key=lambda token: (token.created_at, token.hash))


async def revoke_token(coordinator: Coordinator, hash: bytes) -> None:
    """Revoke a join token. Raises NotFound."""
    await coordinator.propose(c.RevokeToken(hash))


async def admit(coordinator: Coordinator, token_hash: bytes, member: ClusterMember) -> ClusterMember:
    """Add a node to the cluster, consuming one use of a join token.

    `member.key` is the fingerprint of the node's public key. The same node may repeat the request with the same key and
    token.

    Raises Overloaded, or RequestInvalid with the `detail_code` token_unknown, token_expired, token_used, token_role,
    member_exists, member_removed, member_site or level_too_low.
    """
    admitted: ClusterMember = await coordinator.propose(
        c.AdmitMember(token_hash, member),
        size=coordinator.settings.limits.members.member_bytes_max,
        caller=Caller(f"join token {token_id(token_hash)}", CLUSTER, member.role, "join_token"),
    )
    return admitted


async def member_up(
    coordinator: Coordinator,
    *,
    id: str,
    address: str,
    api_address: str,
    role: Role,
    version: str,
    slots: int,
    queues: list[str] | None = None,
    labels: dict[str, str] | None = None,
    level: int = BASE_LEVEL,
) -> ClusterMember:
    """Record that a member is up. In a cluster without members, it becomes the founder.

    Raises RequestInvalid with the `detail_code` member_unknown, member_removed, member_role, member_site or
    level_too_low.
    """
    command = c.MemberUp(id, address, api_address, role, version, slots, queues, labels or {}, level)
    member: ClusterMember = await coordinator.propose(
        command, size=coordinator.settings.limits.members.member_bytes_max
    )
    return member


async def member_down(coordinator: Coordinator, id: str) -> ClusterMember:
    """Record that a member was lost or has stopped. Raises NotFound."""
    member: ClusterMember = await coordinator.propose(c.MemberDown(id))
    return member


async def drain_member(
    coordinator: Coordinator, id: str, on: bool = True, *, within_s: float | None = None
) -> ClusterMember:
    """Start or stop draining a member, which gets no new work while it drains. Raises NotFound.

    `within_s` is the time until the node leaves. If the cluster feature level does not support that, the member drains
    without a `gone_by`, because a rejection would not keep the node from leaving.
    """
    command: c.Command = c.DrainMember(id, on)
    if on and within_s is not None and cluster_level(coordinator) >= COST_LEVEL:
        command = c.DrainMemberWithin(id, within_s)
    member: ClusterMember = await coordinator.propose(command)
    return member


async def pause_member(
    coordinator: Coordinator, id: str, on: bool = True, *, by: str = "", reason: str = ""
) -> ClusterMember:
    """Pause or resume a member. A paused member stays in the cluster but gets no new work. Raises NotFound."""
    by, claimed_by = coordinator.caller_names(by)
    command = c.PauseMember(id, on, by, reason, claimed_by)
    member: ClusterMember = await coordinator.propose(command, size=len(by) + len(claimed_by) + len(reason))
    return member


async def remove_member(coordinator: Coordinator, id: str, *, revoked: bool = False) -> None:
    """Remove a member permanently, so that its id can never rejoin. Raises NotFound.

    With `revoked`, the secrets that it knows are to be rotated.
    """
    await coordinator.propose(c.RemoveMember(id, revoked))


def members(coordinator: Coordinator) -> list[ClusterMember]:
    """Return the members that this replica knows, in joining order."""
    members = coordinator.replica.state.membership.members.values()
    return sorted(members, key=lambda member: (member.joined_at, member.id))


def removed_members(coordinator: Coordinator) -> list[str]:
    """Return the ids of removed members, with which no node should communicate."""
    return sorted(coordinator.replica.state.membership.removed)


def trust(coordinator: Coordinator) -> Trust:
    """Return this replica's copy of the trust data that authenticates the cluster's nodes."""
    return coordinator.replica.state.membership.trust


async def set_trust(coordinator: Coordinator, trust: Trust) -> None:
    """Commit one step of a trust rotation. Raises Conflict if the trust data has changed since it was read.

    `trust.revision` must be one higher than the revision that was read.
    """
    size = sum(len(each) for each in trust.authority.accepted())
    await coordinator.propose(c.SetTrust(trust), size=size)


def removed_since(coordinator: Coordinator, at: float, count_max: int) -> list[str]:
    """Return the ids that were removed after cluster time `at`, newest first."""
    removed = coordinator.replica.state.membership.removed
    recent = sorted(((when, id) for id, when in removed.items() if when > at), reverse=True)
    return [id for _, id in recent[:count_max]]


def cluster_level(coordinator: Coordinator) -> int:
    """Return the cluster feature level. Check it before proposing anything that older releases lack (see
    feature_levels.py).
    """
    return coordinator.replica.state.level


async def raise_level(coordinator: Coordinator) -> bool:
    """Raise the feature level to the highest that all members support, and return whether it changed."""
    state = coordinator.replica.state
    if state.level >= coordinator.settings.feature_level:
        return False
    target = min(
        level_support(state.membership.members.values()).reachable, coordinator.settings.feature_level
    )
    if target <= state.level:
        return False
    before = state.level
    await coordinator.propose(c.RaiseLevel(target))
    if (limits := coordinator.settings.limits.at_level(target)) != coordinator.settings.limits.at_level(
        before
    ):
        await coordinator.propose(c.Configure(limits))
    return True


async def set_named_client(
    coordinator: Coordinator, name: str, spec: bytes, *, only_new: bool = False
) -> None:
    """Store an HTTP client spec under a name. Raises Overloaded, or Conflict if `only_new` is set and it exists."""
    await coordinator.propose(
        c.SetNamedClient(key_of(own_tenant(), name), spec, only_new), size=len(spec) + len(name)
    )


async def delete_named_client(coordinator: Coordinator, name: str) -> None:
    """Delete a named HTTP client. Raises NotFound."""
    await coordinator.propose(c.DeleteNamedClient(key_of(own_tenant(), name)))


def named_clients(coordinator: Coordinator) -> dict[str, bytes]:
    """Return the tenant's HTTP client specs by name, from this replica's state."""
    stored = ((*name_of(key), spec) for key, spec in coordinator.replica.state.membership.clients.items())
    return {name: spec for tenant, name, spec in sorted(stored) if tenant == own_tenant()}


async def put_encrypted(
    coordinator: Coordinator, tenant: str, kind: RowKind, name: str, value: bytes, *, instead_of: bytes | None
) -> None:
    """Store an encrypted data key or secret (see `VaultTable.put`). Raises Conflict or Overloaded."""
    if kind == "classes":
        coordinator.check_level(CLASSIFICATION_LEVEL)
    command = c.PutVaultRow(tenant, kind, name, value, instead_of)
    await coordinator.propose(command, size=len(value) + len(instead_of or b"") + len(name))


async def delete_secret(coordinator: Coordinator, tenant: str, name: str) -> None:
    """Delete a tenant's secret. Raises NotFound."""
    await coordinator.propose(c.DeleteSecret(tenant, name))
