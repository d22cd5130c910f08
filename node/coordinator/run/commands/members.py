"""Commands for cluster membership, trust, the feature level, HTTP clients and paused queues."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from node.authorization.tenants import name_of
from node.coordinator.run.extension_points import MemberAdmission
from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.members import (
    SITE_REFUSED,
    ClusterMember,
    PauseInfo,
    Role,
    StoredJoinToken,
    TokenRole,
    token_id,
)
from node.coordinator.state.cluster.trust import Trust
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.old_levels import level_1, level_19
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.errors import RequestInvalid
from node.identity.sites import SITES_UNSUPPORTED, has_site
from node.schema.feature_levels import LEVEL_0_1, LEVEL_0_23, LEVEL_0_24
from node.schema.resource_offer import ResourceOffer


class CreateToken(Command, frozen=True, tag=14):
    """Create a join token that admits up to `uses_max` nodes. `hash` is the hash of its secret."""

    is_shared = True
    hash: bytes
    role: TokenRole
    expires_at: float  # cluster time
    uses_max: int
    note: str

    def apply(self, t: Transition) -> CommandResponse:
        token = StoredJoinToken(
            self.hash, self.role, t.now, self.expires_at, max(self.uses_max, 0), self.note
        )
        return t.state.membership.create_token(token, t.state.limits.members)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("createToken", token_id(self.hash), self.role, True)


class RevokeToken(Command, frozen=True, tag=15):
    """Revoke a join token."""

    is_shared = True
    hash: bytes

    def apply(self, t: Transition) -> CommandResponse:
        t.state.membership.revoke_token(self.hash)
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("revokeToken", token_id(self.hash), "", True)


class AdmitMember(Command, frozen=True, tag=16):
    """Admit a node that presents a join token. The member's `key` distinguishes a repetition from another node."""

    token_hash: bytes
    member: ClusterMember

    def apply(self, t: Transition) -> CommandResponse:
        _check_level(t, self.member)
        for admission in _admissions(t, self.member):
            # The token comes first, so that errors reveal nothing to strangers.
            t.state.membership.check_token(self.token_hash, self.member, t.now)
            admission.check_member(t.state, self.member)
        return t.state.membership.admit(self.token_hash, self.member, t.now, t.state.limits.members)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("joinCluster", self.member.id, self.member.role, True)


class MemberUp(InternalCommand, frozen=True, tag=17):
    """Record a member's report to the leader. In an empty cluster, the node becomes the founder."""

    id: str
    address: str
    api_address: str
    role: Role
    version: str
    slots: int
    queues: list[str] | None
    labels: dict[str, str]
    level: int = LEVEL_0_1  # the highest feature level that it supports
    offer: ResourceOffer | None = None

    @classmethod
    def of(cls, member: ClusterMember, *, level: int) -> MemberUp:
        """Return the member's last report, with another feature level."""
        fields = {name: getattr(member, name) for name in cls.__struct_fields__}
        fields["level"] = level
        return cls(**fields)

    def apply(self, t: Transition) -> CommandResponse:
        member = ClusterMember(
            self.id,
            self.address,
            self.api_address,
            self.role,
            self.version,
            self.slots,
            self.queues,
            self.labels,
            level=self.level,
            offer=self.offer,
        )
        _check_level(t, member)
        for admission in _admissions(t, member):
            admission.check_member(t.state, member)
        _count_node_time(t)
        return t.state.membership.mark_up(member, t.now, t.state.limits.members)


class MemberDown(InternalCommand, frozen=True, tag=18):
    """Mark a member as down because it was lost or has stopped."""

    id: str

    def apply(self, t: Transition) -> CommandResponse:
        _count_node_time(t)
        return t.state.membership.mark_down(self.id)


class CountNodeTime(InternalCommand, frozen=True, tag=380):
    """Add the time since the last count to the uptime of the members that are up."""

    def apply(self, t: Transition) -> CommandResponse:
        _count_node_time(t)
        return None


def _count_node_time(t: Transition) -> None:
    state = t.state
    if not level_1.applies(state):
        state.node_time.count(state.membership.members.values(), t.now, state.limits.usage)


class DrainMember(Command, frozen=True, tag=19):
    """Start or stop draining a member. A draining member gets no new work, and gives up its vote."""

    id: str
    on: bool

    def apply(self, t: Transition) -> CommandResponse:
        return t.state.membership.drain(self.id, on=self.on)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("drainMember", self.id, _switch(self.on), True)


class DrainMemberWithin(Command, frozen=True, tag=395):
    """Drain a member that will be shut down in `within_s` seconds
    (node/coordinator/leader/workers/drain_deadlines.py).
    """

    id: str
    within_s: float

    def apply(self, t: Transition) -> CommandResponse:
        return t.state.membership.drain_by(self.id, t.now + self.within_s, t.now)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("drainMember", self.id, f"within {self.within_s:g} s", True)


class DrainMemberKeepingVote(Command, frozen=True, tag=699):
    """Drain a member that remains a voter, as before a restart. See `DrainMemberWithin` for `within_s`."""

    feature_level = LEVEL_0_24
    id: str
    within_s: float | None

    def apply(self, t: Transition) -> CommandResponse:
        if self.within_s is None:
            return t.state.membership.drain(self.id, on=True, keeps_vote=True)
        return t.state.membership.drain_by(self.id, t.now + self.within_s, t.now, keeps_vote=True)

    def audit_description(self) -> AuditDescription:
        when = "on" if self.within_s is None else f"within {self.within_s:g} s"
        return AuditDescription("drainMember", self.id, when, True)


class PauseMember(Command, frozen=True, tag=38):
    """Pause or resume dispatching to a member, which stays in the cluster."""

    id: str
    on: bool
    by: str
    reason: str
    claimed_by: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        paused = PauseInfo(t.now, self.by, self.reason, self.claimed_by) if self.on else None
        return t.state.membership.pause(self.id, paused)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("pauseMember", self.id, _switch(self.on), True)


class RemoveMember(Command, frozen=True, tag=20):
    """Remove a member permanently. With `revoked`, the gossip keys and the CA are also rotated."""

    id: str
    revoked: bool = False

    def apply(self, t: Transition) -> CommandResponse:
        member = t.state.membership.members.get(self.id)
        _count_node_time(t)
        t.state.membership.remove(self.id, t.now, t.state.limits.members, revoked=self.revoked)
        if self.revoked and member is not None and member.role == "voter":
            for rows in t.state.more.values():
                rows.voter_revoked()
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("removeMember", self.id, "revoked" if self.revoked else "", True)


class SetTrust(Command, frozen=True, tag=120):
    """Apply the next step in a rotation of the CA or the gossip keys (node/coordinator/state/cluster/trust.py)."""

    is_shared = True
    trust: Trust

    def apply(self, t: Transition) -> CommandResponse:
        return t.state.membership.set_trust(self.trust)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("replaceTrust", "gossip_keys" if self.trust.gossip.next else "ca", "", True)


class RaiseLevel(InternalCommand, frozen=True, tag=23):
    """Raise the cluster's feature level, if every member supports the new level."""

    level: int

    def apply(self, t: Transition) -> CommandResponse:
        state = t.state
        members = state.membership.members.values()
        behind = sorted(member.id for member in members if member.level < self.level)
        if behind:
            text = f"feature level {self.level} is not supported by {', '.join(behind[:5])}"
            return CommandRefused("level_held_back", text)
        if (
            level_19.applies(state) and self.level >= LEVEL_0_23
        ):  # Steps can now borrow their execution's slots.
            t.keys_to_settle += tuple(state.slots.waiters)
        state.level = max(state.level, self.level)
        _count_node_time(t)
        return None


class SetNamedClient(Command, frozen=True, tag=21):
    """Store the spec of a named HTTP client."""

    tenant_from = ("name", "workflow")  # a `tenants.key_of`, like a workflow key
    name: str
    spec: bytes
    only_new: bool = False  # refuse a name that is taken

    def apply(self, t: Transition) -> CommandResponse:
        limits = t.state.limits.members
        t.state.membership.set_client(self.name, self.spec, limits, only_new=self.only_new)
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("originalRegisterClient", name_of(self.name)[1])


class DeleteNamedClient(Command, frozen=True, tag=22):
    """Delete a named HTTP client."""

    tenant_from = ("name", "workflow")
    name: str

    def apply(self, t: Transition) -> CommandResponse:
        t.state.membership.delete_client(self.name)
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteClient", name_of(self.name)[1])


class PauseQueue(Command, frozen=True, tag=37):
    """Pause or resume dispatching from a queue."""

    is_shared = True
    queue: str
    on: bool
    by: str
    reason: str
    claimed_by: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        state = t.state
        known = state.paused_queues.get(self.queue)
        if not self.on:
            if known is None:
                return CommandRefused("conflict", f"queue {self.queue} is not paused")
            del state.paused_queues[self.queue]
            return None
        if known is not None:
            return known
        if len(state.paused_queues) >= state.limits.paused_queues_max:
            text = f"{len(state.paused_queues)} queues are paused"
            return CommandRefused("overloaded", text, limit="paused_queues_max")
        paused = state.paused_queues[self.queue] = PauseInfo(t.now, self.by, self.reason, self.claimed_by)
        return paused

    def audit_description(self) -> AuditDescription:
        return AuditDescription("pauseQueue" if self.on else "resumeQueue", self.queue, "", True)


def check_site_supported(state: State, labels: Mapping[str, str]) -> None:
    """Raise `RequestInvalid` if a node has a site, and no extension here can interpret that.

    The leader calls this before it proposes a member. Inside `apply`, the error stops the replica, which might
    otherwise admit a node that the other replicas refuse.
    """
    if has_site(labels) and not state.extensions[MemberAdmission]:
        raise RequestInvalid(SITES_UNSUPPORTED, code=SITE_REFUSED)


def _admissions(t: Transition, member: ClusterMember) -> Sequence[MemberAdmission]:
    check_site_supported(t.state, member.labels)
    return () if level_1.applies(t.state) else t.state.extensions[MemberAdmission]


def _check_level(t: Transition, member: ClusterMember) -> None:
    level = t.state.level
    if member.level < level:
        text = (
            f"node {member.id} (version {member.version}) supports feature levels up to {member.level}, but the "
            f"cluster has level {level}: upgrade that node"
        )
        raise Refusal("level_too_low", text)


def _switch(on: bool) -> str:
    return "on" if on else "off"
