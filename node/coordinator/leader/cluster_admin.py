"""Administers the cluster: join tokens, members, the feature level, named HTTP clients, and encrypted vault rows."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Final

from node.authorization.caller import Caller, resolve_actor
from node.authorization.tenants import key_of, name_of, own_tenant
from node.coordinator.clock import ClusterClock
from node.coordinator.leader.command_log import CommandLog
from node.coordinator.replica import Replica
from node.coordinator.run import commands as c
from node.coordinator.run.commands.members import DrainMemberKeepingVote, check_site_supported
from node.coordinator.settings import Settings
from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.cluster.members import (
    ClusterMember,
    StoredJoinToken,
    TokenRole,
    secret_hash,
    token_id,
)
from node.coordinator.state.cluster.trust import Trust
from node.coordinator.state.feature_levels import level_support
from node.coordinator.state.resources.vault import RowKind
from node.errors import RequestInvalid
from node.schema.feature_levels import SERVED_LEVEL_MIN

TOKEN_SECRET_BYTES: Final = 20  # 160 bits: unguessable, but short enough to type.


class ClusterAdmin:
    """Reads and changes the cluster's replicated configuration."""

    def __init__(
        self,
        *,
        replica: Replica,
        settings: Settings,
        cluster_clock: ClusterClock,
        commands: CommandLog,
        rng: random.Random,
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._cluster_clock = cluster_clock
        self._commands = commands
        self._rng = rng
        self.level_max: Callable[[], int] = lambda: settings.feature_level
        """Returns the feature level that must not be exceeded. For other partitions, it is that of `default`."""

    async def create_token(
        self, role: TokenRole, ttl_s: float, uses: int, note: str = ""
    ) -> tuple[bytes, StoredJoinToken]:
        """Create a join token, and return its secret and its record. The secret is not stored anywhere."""
        if not 0 < ttl_s <= self._settings.token_ttl_s_max:
            text = f"a token may be valid for up to {self._settings.token_ttl_s_max:g} s, not {ttl_s:g} s"
            raise RequestInvalid(text)
        if uses < 1:
            raise RequestInvalid(f"a token must be valid for at least one node, not {uses}")
        secret = self._rng.randbytes(TOKEN_SECRET_BYTES)
        expires_at = self._cluster_clock.now() + ttl_s
        token: StoredJoinToken = await self._commands.propose(
            c.CreateToken(secret_hash(secret), role, expires_at, uses, note), size=len(note)
        )
        return secret, token

    async def list_tokens(self) -> list[StoredJoinToken]:
        """Return the join tokens, oldest first. Expired and used-up tokens remain until their space is needed."""
        await self._commands.read_barrier()
        tokens = self._replica.state.membership.tokens.values()
        return sorted(tokens, key=lambda token: (token.created_at, token.hash))

    async def revoke_token(self, hash: bytes) -> None:
        """Revoke a join token. Raises NotFound."""
        await self._commands.propose(c.RevokeToken(hash))

    async def admit(self, token_hash: bytes, member: ClusterMember) -> ClusterMember:
        """Add a node to the cluster, consuming one use of a join token.

        `member.key` is the fingerprint of the node's public key. The same node may repeat the request with the same
        key and token.

        Raises Overloaded, or RequestInvalid with the `detail_code` token_unknown, token_expired, token_used,
        token_role, member_exists, member_removed, member_site or level_too_low.
        """
        check_site_supported(self._replica.state, member.labels)
        admitted: ClusterMember = await self._commands.propose(
            c.AdmitMember(token_hash, member),
            size=self._settings.limits.members.member_bytes_max,
            caller=Caller(f"join token {token_id(token_hash)}", CLUSTER, member.role, "join_token"),
        )
        return admitted

    async def drain_member(
        self, id: str, on: bool = True, *, within_s: float | None = None, keeps_vote: bool = False
    ) -> ClusterMember:
        """Start or stop draining a member, which gets no new work while it drains. Raises NotFound.

        `within_s` is the time until the node leaves.
        """
        command: c.Command = c.DrainMember(id, on)
        if on and keeps_vote:
            command = DrainMemberKeepingVote(id, within_s)
        elif on and within_s is not None:
            command = c.DrainMemberWithin(id, within_s)
        member: ClusterMember = await self._commands.propose(command)
        return member

    async def pause_member(
        self, id: str, on: bool = True, *, by: str = "", reason: str = ""
    ) -> ClusterMember:
        """Pause or resume a member. A paused member stays in the cluster but gets no new work. Raises NotFound."""
        by, claimed_by = resolve_actor(by)
        command = c.PauseMember(id, on, by, reason, claimed_by)
        member: ClusterMember = await self._commands.propose(
            command, size=len(by) + len(claimed_by) + len(reason)
        )
        return member

    async def remove_member(self, id: str, *, revoked: bool = False) -> None:
        """Remove a member permanently, so that its id can never rejoin. Raises NotFound.

        With `revoked`, the secrets that it knows are to be rotated.
        """
        await self._commands.propose(c.RemoveMember(id, revoked))

    def members(self) -> list[ClusterMember]:
        """Return the members that this replica knows, in joining order."""
        members = self._replica.state.membership.members.values()
        return sorted(members, key=lambda member: (member.joined_at, member.id))

    def removed_members(self) -> list[str]:
        """Return the ids of removed members, with which no node should communicate."""
        return sorted(self._replica.state.membership.removed)

    def trust(self) -> Trust:
        """Return this replica's copy of the trust data that authenticates the cluster's nodes."""
        return self._replica.state.membership.trust

    async def set_trust(self, trust: Trust) -> None:
        """Commit one step of a trust rotation. Raises Conflict if the trust data has changed since it was read.

        `trust.revision` must be one higher than the revision that was read.
        """
        size = sum(len(each) for each in trust.authority.accepted())
        await self._commands.propose(c.SetTrust(trust), size=size)

    def removed_since(self, at: float, count_max: int) -> list[str]:
        """Return the ids that were removed after cluster time `at`, newest first."""
        removed = self._replica.state.membership.removed
        recent = sorted(((when, id) for id, when in removed.items() if when > at), reverse=True)
        return [id for _, id in recent[:count_max]]

    def commands_before_leading(self) -> list[c.Command]:
        """Return the commands that bring the state to a feature level that this version can serve, if it is lower.

        A new cluster starts at the current level. Members of releases before the last one cannot connect, so they are
        recorded with the last release's level, and hold the cluster at that level until they are upgraded or removed.
        """
        state = self._replica.state
        members = state.membership.members.values()
        if state.level >= SERVED_LEVEL_MIN:
            return []
        commands: list[c.Command] = []
        for member in members:
            if member.level < SERVED_LEVEL_MIN:
                commands.append(c.MemberUp.of(member, level=SERVED_LEVEL_MIN))
                if not member.up:
                    commands.append(c.MemberDown(member.id))
        level = SERVED_LEVEL_MIN if members else min(self._settings.feature_level, self.level_max())
        return [*commands, c.RaiseLevel(level)]

    async def raise_level(self) -> bool:
        """Raise the feature level to the highest that all members support, and return whether it changed."""
        state = self._replica.state
        if state.level >= self._settings.feature_level:
            return False
        target = min(level_support(state.membership.members.values()).reachable, self._settings.feature_level)
        target = min(target, self.level_max())
        if target <= state.level:
            return False
        before = state.level
        await self._commands.propose(c.RaiseLevel(target))
        if (limits := self._settings.limits.at_level(target)) != self._settings.limits.at_level(before):
            await self._commands.propose(c.Configure(limits))
        return True

    async def set_named_client(self, name: str, spec: bytes, *, only_new: bool = False) -> None:
        """Store an HTTP client spec under a name. Raises Overloaded, or Conflict if `only_new` is set and it exists."""
        await self._commands.propose(
            c.SetNamedClient(key_of(own_tenant(), name), spec, only_new), size=len(spec) + len(name)
        )

    def named_clients(self) -> dict[str, bytes]:
        """Return the tenant's HTTP client specs by name, from this replica's state."""
        stored = ((*name_of(key), spec) for key, spec in self._replica.state.membership.clients.items())
        return {name: spec for tenant, name, spec in sorted(stored) if tenant == own_tenant()}

    async def put_encrypted(
        self, tenant: str, kind: RowKind, name: str, value: bytes, *, instead_of: bytes | None
    ) -> None:
        """Store an encrypted data key or secret (see `VaultTable.put`). Raises Conflict or Overloaded."""
        command = c.PutVaultRow(tenant, kind, name, value, instead_of)
        await self._commands.propose(command, size=len(value) + len(instead_of or b"") + len(name))

    async def delete_secret(self, tenant: str, name: str) -> None:
        """Delete a tenant's secret. Raises NotFound."""
        await self._commands.propose(c.DeleteSecret(tenant, name))
