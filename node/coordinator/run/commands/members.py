"""Who belongs to the cluster, what its members may do, and the queues that are paused."""

from __future__ import annotations

from node.coordinator.run.transition import Transition
from node.coordinator.state.cluster.member_sites import check_member_site
from node.coordinator.state.cluster.members import (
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
from node.coordinator.state.feature_levels import COST_LEVEL, LEVEL_0_23, REGIONS_LEVEL
from node.coordinator.state.refusal import Refusal
from node.resource_offer import ResourceOffer
from node.tenants import name_of


class CreateToken(Command, frozen=True, tag=14):
    """Let so many nodes join who show a secret with this hash."""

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
    """Nobody joins with it any more."""

    hash: bytes

    def apply(self, t: Transition) -> CommandResponse:
        t.state.membership.revoke_token(self.hash)
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("revokeToken", token_id(self.hash), "", True)


class AdmitMember(Command, frozen=True, tag=16):
    """A node asks to become a member, and shows a token. Its `key` tells a repetition from another node."""

    token_hash: bytes
    member: ClusterMember

    def apply(self, t: Transition) -> CommandResponse:
        _check_level(t, self.member)
        if t.state.level >= REGIONS_LEVEL:  # who has no token is told nothing of regions
            t.state.membership.check_token(self.token_hash, self.member, t.now)
            check_member_site(t.state.membership.members, self.member)
        return t.state.membership.admit(self.token_hash, self.member, t.now, t.state.limits.members)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("joinCluster", self.member.id, self.member.role, True)


class MemberUp(InternalCommand, frozen=True, tag=17):
    """A member reports to the leader. With no members at all: the founder."""

    id: str
    address: str
    api_address: str
    role: Role
    version: str
    slots: int
    queues: list[str] | None
    labels: dict[str, str]
    level: int = 1  # the highest feature level that it speaks
    offer: ResourceOffer | None = None  # from feature level 14 on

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
        if t.state.level >= REGIONS_LEVEL:
            check_member_site(t.state.membership.members, member)
        _count_node_time(t)
        return t.state.membership.mark_up(member, t.now, t.state.limits.members)


class MemberDown(InternalCommand, frozen=True, tag=18):
    """A member is lost, or has ended."""

    id: str

    def apply(self, t: Transition) -> CommandResponse:
        _count_node_time(t)
        return t.state.membership.mark_down(self.id)


class CountNodeTime(InternalCommand, frozen=True, tag=380):
    """The members that are up have been so since the last count (state/node_time.py)."""

    feature_level = COST_LEVEL

    def apply(self, t: Transition) -> CommandResponse:
        _count_node_time(t)
        return None


def _count_node_time(t: Transition) -> None:
    state = t.state
    if state.level >= COST_LEVEL:
        state.node_time.count(state.membership.members.values(), t.now, state.limits.usage)


class DrainMember(Command, frozen=True, tag=19):
    """A member gets no new work; off: it does again."""

    id: str
    on: bool

    def apply(self, t: Transition) -> CommandResponse:
        return t.state.membership.drain(self.id, on=self.on)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("drainMember", self.id, _switch(self.on), True)


class DrainMemberWithin(Command, frozen=True, tag=395):
    """A member gets no new work, and will be gone in so many seconds (leader/departures.py)."""

    feature_level = COST_LEVEL
    id: str
    within_s: float

    def apply(self, t: Transition) -> CommandResponse:
        return t.state.membership.drain_by(self.id, t.now + self.within_s, t.now)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("drainMember", self.id, f"within {self.within_s:g} s", True)


class PauseMember(Command, frozen=True, tag=38):
    """A member gets no new work, and stays; off: it does again."""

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
    """Forget a member for ever. `revoked`: what it knows is replaced, gossip's keys and the CA."""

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
    """The next step in the replacement of a CA or of gossip's keys (state/trust.py)."""

    trust: Trust

    def apply(self, t: Transition) -> CommandResponse:
        return t.state.membership.set_trust(self.trust)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("replaceTrust", "gossip_keys" if self.trust.gossip.next else "ca", "", True)


class RaiseLevel(InternalCommand, frozen=True, tag=23):
    """Every member speaks this feature level: from here on the log may have what it brings."""

    level: int

    def apply(self, t: Transition) -> CommandResponse:
        state = t.state
        members = state.membership.members.values()
        behind = sorted(member.id for member in members if member.level < self.level)
        if behind:
            text = f"level {self.level} is not spoken by {', '.join(behind[:5])}"
            return CommandRefused("level_held_back", text)
        if state.level < LEVEL_0_23 <= self.level:  # steps that wait for their own execution can now borrow
            t.keys_to_settle += tuple(state.slots.waiters)
        state.level = max(state.level, self.level)
        _count_node_time(t)
        return None


class SetNamedClient(Command, frozen=True, tag=21):
    """Keep the spec of a named HTTP client."""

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
    """Forget a named HTTP client."""

    name: str

    def apply(self, t: Transition) -> CommandResponse:
        t.state.membership.delete_client(self.name)
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteClient", name_of(self.name)[1])


class PauseQueue(Command, frozen=True, tag=37):
    """Hand out nothing of a queue; off: do again."""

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


def _check_level(t: Transition, member: ClusterMember) -> None:
    level = t.state.level
    if member.level < level:
        text = (
            f"node {member.id} (version {member.version}) speaks feature levels up to {member.level}, the cluster has "
            f"level {level}: upgrade that node"
        )
        raise Refusal("level_too_low", text)


def _switch(on: bool) -> str:
    return "on" if on else "off"
