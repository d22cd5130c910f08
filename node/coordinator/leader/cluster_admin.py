"""Who and what belongs to the cluster, on the side of the leader: join tokens, members, feature level, named HTTP
clients, and what tenants keep sealed."""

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
from node.coordinator.state.feature_levels import COST_LEVEL, level_support
from node.errors import RequestInvalid
from node.tenants import key_of, name_of, own_tenant

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator
    from node.coordinator.state.resources.vault import RowKind

TOKEN_SECRET_BYTES: Final = 20  # 160 bits: not to be guessed, and short enough to be typed


async def create_token(
    coordinator: Coordinator, role: TokenRole, ttl_s: float, uses: int, note: str = ""
) -> tuple[bytes, StoredJoinToken]:
    """A new join token: (its secret, which is kept nowhere; what is known of it)."""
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
    """Newest last; those that have expired or are used up are listed until room is needed."""
    await coordinator.read_barrier()
    tokens = coordinator.replica.state.membership.tokens.values()
    return sorted(tokens, key=lambda token: (token.created_at, token.hash))


async def revoke_token(coordinator: Coordinator, hash: bytes) -> None:
    """Nobody joins with it any more. Raises NotFound."""
    await coordinator.propose(c.RevokeToken(hash))


async def admit(coordinator: Coordinator, token_hash: bytes, member: ClusterMember) -> ClusterMember:
    """Make a node a member by a use of a token; `member.key` is the fingerprint of its public key. The same
    node with the same key and token may ask again.

    Raises RequestInvalid with the `detail_code` token_unknown, token_expired, token_used, token_role,
    member_exists, member_removed, member_site or level_too_low; Overloaded.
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
    level: int = 1,
) -> ClusterMember:
    """A member has reported; with no members at all it is the founder.

    Raises RequestInvalid with the `detail_code` member_unknown, member_removed, member_role, member_site or
    level_too_low.
    """
    command = c.MemberUp(id, address, api_address, role, version, slots, queues, labels or {}, level)
    member: ClusterMember = await coordinator.propose(
        command, size=coordinator.settings.limits.members.member_bytes_max
    )
    return member


async def member_down(coordinator: Coordinator, id: str) -> ClusterMember:
    """A member is lost, or has ended. Raises NotFound."""
    member: ClusterMember = await coordinator.propose(c.MemberDown(id))
    return member


async def drain_member(
    coordinator: Coordinator, id: str, on: bool = True, *, within_s: float | None = None
) -> ClusterMember:
    """A member gets no new work, or does again. Raises NotFound.

    `within_s`: it will be gone then. Below the feature level for that it drains all the same, without a `gone_by`: the
    node goes whether or not this is refused.
    """
    command: c.Command = c.DrainMember(id, on)
    if on and within_s is not None and cluster_level(coordinator) >= COST_LEVEL:
        command = c.DrainMemberWithin(id, within_s)
    member: ClusterMember = await coordinator.propose(command)
    return member


async def pause_member(
    coordinator: Coordinator, id: str, on: bool = True, *, by: str = "", reason: str = ""
) -> ClusterMember:
    """A member gets no new work and stays, or does again. Raises NotFound."""
    by, claimed_by = coordinator.caller_names(by)
    command = c.PauseMember(id, on, by, reason, claimed_by)
    member: ClusterMember = await coordinator.propose(command, size=len(by) + len(claimed_by) + len(reason))
    return member


async def remove_member(coordinator: Coordinator, id: str, *, revoked: bool = False) -> None:
    """Forget a member for ever; its id never joins again. `revoked`: replace what it knows. Raises NotFound."""
    await coordinator.propose(c.RemoveMember(id, revoked))


def members(coordinator: Coordinator) -> list[ClusterMember]:
    """In the order of joining, as this replica knows them."""
    members = coordinator.replica.state.membership.members.values()
    return sorted(members, key=lambda member: (member.joined_at, member.id))


def removed_members(coordinator: Coordinator) -> list[str]:
    """Ids that were removed: nobody should talk to them."""
    return sorted(coordinator.replica.state.membership.removed)


def trust(coordinator: Coordinator) -> Trust:
    """What makes a node one of this cluster, as this replica knows it."""
    return coordinator.replica.state.membership.trust


async def set_trust(coordinator: Coordinator, trust: Trust) -> None:
    """Take a step of a replacement; `trust.revision` is one more than it was when it was thought out. Raises Conflict
    when something has changed meanwhile."""
    size = sum(len(each) for each in trust.authority.accepted())
    await coordinator.propose(c.SetTrust(trust), size=size)


def removed_since(coordinator: Coordinator, at: float, count_max: int) -> list[str]:
    """Ids that were removed after `at` (cluster time), the newest first."""
    removed = coordinator.replica.state.membership.removed
    recent = sorted(((when, id) for id, when in removed.items() if when > at), reverse=True)
    return [id for _, id in recent[:count_max]]


def cluster_level(coordinator: Coordinator) -> int:
    """The feature level: ask it before proposing what an earlier version does not know (levels.py)."""
    return coordinator.replica.state.level


async def raise_level(coordinator: Coordinator) -> bool:
    """Raise the level to what all members speak, if that is higher. Has it been raised?"""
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
    """Keep a spec under a name. Raises Conflict with `only_new` when there is one, Overloaded."""
    await coordinator.propose(
        c.SetNamedClient(key_of(own_tenant(), name), spec, only_new), size=len(spec) + len(name)
    )


async def delete_named_client(coordinator: Coordinator, name: str) -> None:
    """Raises NotFound."""
    await coordinator.propose(c.DeleteNamedClient(key_of(own_tenant(), name)))


def named_clients(coordinator: Coordinator) -> dict[str, bytes]:
    """Name -> spec, as this replica knows them."""
    stored = ((*name_of(key), spec) for key, spec in coordinator.replica.state.membership.clients.items())
    return {name: spec for tenant, name, spec in sorted(stored) if tenant == own_tenant()}


async def put_encrypted(
    coordinator: Coordinator, tenant: str, kind: RowKind, name: str, value: bytes, *, instead_of: bytes | None
) -> None:
    """Keep a data key or a secret, see Vault.put. Raises Conflict, Overloaded."""
    if kind == "classes":
        coordinator.check_level(8)
    command = c.PutVaultRow(tenant, kind, name, value, instead_of)
    await coordinator.propose(command, size=len(value) + len(instead_of or b"") + len(name))


async def delete_secret(coordinator: Coordinator, tenant: str, name: str) -> None:
    """Raises NotFound."""
    await coordinator.propose(c.DeleteSecret(tenant, name))
