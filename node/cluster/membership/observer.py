"""Builds read-only views of the cluster from members, Raft, gossip, peer connections and node facts.

The leader sees the whole picture. Other nodes see only what their replica and gossip provide.
"""

from __future__ import annotations

from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from node.cluster.admin import ClusterView, MemberStatus, MemberView, VoteStatus
from node.cluster.interfaces import (
    GossipStateSource,
    MembershipStore,
    PeerStatusSource,
    RaftControl,
    RotationControl,
    WorkerDirectory,
)
from node.cluster.membership.autopilot import (
    AutopilotMemory,
    AutopilotSettings,
    ClusterObservation,
    VoterCandidate,
    can_stop,
    describe_candidate,
    losses_survived,
    majority,
    working_voters,
)
from node.cluster.membership.facts import NodeFactsRegistry
from node.cluster.membership.quorum_clock import QuorumClock
from node.cluster.membership.voter_policy import VoterPolicy
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.cluster.moved_history import MOVED_HISTORY
from node.coordinator.state.feature_levels import level_support
from node.errors import Unavailable
from node.identity.sites import NO_SITE, site_of
from node.language.messages import ResourceSize
from node.language.policies.resources import CPU, amounts_of
from node.peers.settings import TrafficClass
from raft.machine import RaftStatus

ELECTION_S: Final = 10.0
"""The time allowed for an election. Having a visible majority but no leader for longer is reported as a fault."""
JOINING_S: Final = 60.0
"""The time after its admission during which a node that has not reported counts as joining, not down."""
CLOCK_SKEW_S: Final = 2.0
"""The clock skew above which a warning is shown. A busy node's report can be a second late."""


class ClusterObserver:
    """Reads the state of other components and builds views for the autopilot and for operators."""

    def __init__(
        self,
        *,
        node_id: str,
        cluster_id: str,
        coordinator: MembershipStore | None,
        workers: WorkerDirectory | None,
        gossip: GossipStateSource,
        mesh: PeerStatusSource,
        rotation: RotationControl | None,
        book: NodeFactsRegistry,
        clocks: QuorumClock,
        settings: AutopilotSettings,
        policy: VoterPolicy,
    ) -> None:
        """Create the observer. `coordinator` is None on nodes without a log."""
        self._policy = policy
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._coordinator = coordinator
        self._workers = workers
        self._gossip = gossip
        self._mesh = mesh
        self._rotation = rotation
        self._facts_registry = book
        self._clocks = clocks
        self._settings = settings
        self._log: RaftControl | None = None

    def attach_log(self, log: RaftControl) -> None:
        """Attach the opened Raft log."""
        self._log = log

    def _read(self) -> tuple[MembershipStore, RaftStatus]:
        if self._coordinator is None or self._log is None:
            raise Unavailable(
                f"{self._node_id} has no Raft log (yet), so it can get the cluster status only from the leader"
            )
        return self._coordinator, self._log.status()

    # ---- for the autopilot ------------------------------------------------------------------------------------

    def cluster_now(self) -> ClusterObservation:
        """Return the autopilot's input. This node must be the leader."""
        coordinator, status = self._read()
        members = {member.id: member for member in coordinator.cluster.members()}
        purged_below = MOVED_HISTORY.of(coordinator.state).purged_below()
        seats = {
            node_id: self._candidate(node_id, members.get(node_id), status, purged_below)
            for node_id in (*status.voters, *status.learners)
        }
        for member in members.values():
            if member.id not in seats and member.role == "voter":
                seats[member.id] = self._candidate(member.id, member, status, purged_below)
        return ClusterObservation(
            leader_id=self._node_id,
            commit_index=status.commit_index,
            seats=tuple(seats[node_id] for node_id in sorted(seats)),
        )

    def _candidate(
        self, node_id: str, member: ClusterMember | None, status: RaftStatus, purged_below: int
    ) -> VoterCandidate:
        facts = self._facts_registry.get(node_id)
        _, last_facts = self._facts_registry.last(node_id)
        site = site_of(member.labels) if member is not None and member.labels else NO_SITE
        in_log = node_id in status.voters or node_id in status.learners
        alive = self._gossip.state_of(node_id) in ("alive", "suspect")
        if in_log:
            alive = alive and self._mesh.is_up(node_id, TrafficClass.RAFT)
        return VoterCandidate(
            id=node_id,
            vote="voter" if node_id in status.voters else "learner" if node_id in status.learners else "none",
            member=member is not None,
            may_vote=member is not None and self._policy.may_vote(member),
            alive=alive or node_id == self._node_id,
            draining=member is not None and member.draining,
            # The cluster would stop during a restart of its only voter, so that voter hands over its vote.
            keeps_vote=member is not None
            and member.keeps_vote
            and node_id in status.voters
            and len(status.voters) > 1,
            history_complete=facts is not None and facts.history_complete and not facts.storage_full,
            has_keys=last_facts is not None and last_facts.has_keys,
            has_old_tenants=last_facts is not None
            and last_facts.purged_below is not UNSET
            and (last_facts.purged_below < purged_below or last_facts.has_moved_records is True),
            match=status.match.get(node_id, 0),
            address=member.address if member is not None else "",
            log_address=status.voters.get(node_id, status.learners.get(node_id, "")),
            region=site.region,
            is_witness=site.is_witness,
            is_full=facts is not None and facts.storage_full,
            value_awaited_s=(facts.value_awaited_s or 0.0) if facts is not None else 0.0,
            is_excused=member is not None and self._policy.is_excused(member),
            load=self._policy.balancer.load_of(node_id),
        )

    def successors(self, memory: AutopilotMemory) -> list[str]:
        """Return the ids of the voters that could lead now, best first."""
        return self._policy.successors(self.cluster_now(), memory)

    def _is_full(self, node_id: str) -> bool:
        facts = self._facts_registry.get(node_id)
        return facts is not None and facts.storage_full

    # ---- for operators -------------------------------------------------------------------------------------

    def view(self, memory: AutopilotMemory, next_step: str, at: float) -> ClusterView:
        """Return the leader's summary of the cluster."""
        now = self.cluster_now()
        view = self._view(
            voters_live=working_voters(now, memory),
            losses_survived=losses_survived(now, memory),
            next_step=next_step,
        )
        return replace(view, voters_wanted=self._policy.voters_wanted(now, memory, at))

    def view_without_leader(self, leaderless_s: float) -> ClusterView:
        """Return this node's summary of a cluster that has had no leader for `leaderless_s`."""
        _, status = self._read()
        seen = [node_id for node_id in status.voters if self._local_status(node_id) == "up"]
        needed = majority(len(status.voters)) if status.voters else 1
        missing = ", ".join(sorted(node_id for node_id in status.voters if node_id not in seen))
        text = f"no leader for {leaderless_s:.0f} s: {self._node_id} sees {len(seen)} of {len(status.voters)} voters"
        if not status.voters:
            text = "this node is waiting to be added to the Raft group; no leader responds"
        elif len(seen) < needed:
            text += f", including itself, but {needed} are needed. {self._recovery_advice(missing)}"
        elif leaderless_s < ELECTION_S:
            text += ": an election is in progress"
        else:
            text += (
                f", and {needed} are enough, but no leader was elected. Check that they can reach each "
                "other's cluster ports (TCP and UDP). Their logs show why votes are rejected"
            )
        return self._view(
            voters_live=len(seen),
            losses_survived=min(len(seen) - needed, 0),
            next_step=text,
            leads=False,
        )

    def _recovery_advice(self, missing: str) -> str:
        """Explain how to regain a quorum."""
        return self._policy.recovery_advice(
            self._node_id,
            f"Restart the unreachable voters ({missing}). If they are permanently lost, see `thaiyyal-node "
            "cluster recover`. If their addresses have changed, start one with --join HOST:PORT of another",
        )

    def _view(
        self, *, voters_live: int, losses_survived: int, next_step: str, leads: bool = True
    ) -> ClusterView:
        coordinator, status = self._read()
        members = coordinator.cluster.members()
        up = {
            member.id for member in members if (member.up if leads else self._local_status(member.id) == "up")
        }
        stats = coordinator.stats()
        levels = level_support(members)
        return ClusterView(
            cluster_id=self._cluster_id,
            leader_id=self._node_id if leads else None,
            term=status.term,
            voters=len(status.voters),
            voters_live=voters_live,
            voters_wanted=self._settings.voters,
            losses_survived=losses_survived,
            members=len(members),
            members_up=len(up),
            members_draining=sum(member.draining for member in members),
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            executions_live=stats["executions_live"],
            executions_without_next_step=stats["executions_without_next_step"] if leads else None,
            tasks_queued=stats["tasks_queued"] if leads else None,
            tasks_running=stats["tasks_running"] if leads else None,
            slots=sum(member.slots for member in members if member.id in up),
            next=next_step,
            feature_level=coordinator.state.level,
            feature_level_max=levels.highest,
            feature_level_held_by=list(levels.held_back_by),
            trust=self._rotation.explain() if leads and self._rotation is not None else "",
        )

    def members(self, memory: AutopilotMemory, at: float) -> list[MemberView]:
        """Return the leader's view of every member."""
        coordinator, status = self._read()
        rtts = self._round_trips()
        cluster_time = float(coordinator.stats()["cluster_time"])
        now = self.cluster_now()
        seats = {seat.id: seat for seat in now.seats}
        found = []
        for member in coordinator.cluster.members():
            member_status = self._member_status(member, cluster_time)
            outlook = (
                describe_candidate(seats[member.id], memory, at, self._settings)
                if member.id in memory.health and member.id in seats
                else ""
            )
            keeps_vote = member.id in seats and seats[member.id].keeps_vote
            is_needed = keeps_vote and not can_stop(now, memory, member.id)
            if keeps_vote:
                outlook = outlook or (_STILL_NEEDED if is_needed else "it keeps its vote while it drains")
            elif member.draining and member.id in status.voters:
                survival = self._policy.describe_drain(now, memory, at)
                outlook = f"{outlook}; {survival}" if survival else outlook
            running = self._workers.running_of(member.id) if self._workers is not None else 0
            view = self._member(
                member,
                status,
                member_status=member_status,
                running=running,
                rtt_s=rtts.get(member.id),
                detail=outlook or _DETAILS[member_status],
            )
            if is_needed:
                view = replace(view, needed_for_majority=True)
            elif keeps_vote and not running and view.vote == "voter":
                view = replace(view, drained=True)
            if member.draining and running and self._workers is not None:
                view = replace(view, expected_empty=self._workers.empty_at(member.id, member.gone_by))
            found.append(view)
        return found

    def members_without_leader(self) -> list[MemberView]:
        """Return this node's view of every member while there is no leader."""
        coordinator, status = self._read()
        rtts = self._round_trips()
        found = []
        for member in coordinator.cluster.members():
            member_status = self._local_status(member.id)
            found.append(
                self._member(
                    member,
                    status,
                    member_status=member_status,
                    running=None,
                    rtt_s=rtts.get(member.id),
                    detail=_DETAILS_WITHOUT_LEADER[member_status],
                )
            )
        return found

    def _local_status(self, node_id: str) -> MemberStatus:
        """Return a node's status from this node's own connections and gossip, for use without a leader."""
        if node_id == self._node_id:
            return "up"
        state = self._gossip.state_of(node_id)
        if state == "unknown":
            return "unknown"
        if state not in ("alive", "suspect"):
            return "down"
        if any(self._mesh.is_up(node_id, cls) for cls in TrafficClass):
            return "up"
        return "deaf" if state == "alive" else "down"

    def _member(
        self,
        member: ClusterMember,
        status: RaftStatus,
        *,
        member_status: MemberStatus,
        running: int | None,
        rtt_s: float | None,
        detail: str,
    ) -> MemberView:
        vote: VoteStatus
        if member.id == status.leader_id:
            vote = "leader"
        elif member.id in status.voters:
            vote = "voter"
        elif member.id in status.learners:
            vote = "learner"
        else:
            vote = "standby" if member.role == "voter" else "none"
        facts = self._facts_registry.get(member.id)
        if self._is_full(member.id):
            detail = f"its disk is full; {detail}" if detail else "its disk is full"
        ahead_s = self._clocks.ahead_s(member.id)
        if ahead_s is not None and abs(ahead_s) > CLOCK_SKEW_S:
            off = f"its clock is {abs(ahead_s):.1f} s {'ahead of' if ahead_s > 0 else 'behind'} the voters' clocks"
            detail = f"{off}; {detail}" if detail else off
        match = status.match.get(member.id)
        sandbox_problem = self._workers.why_no_sandbox(member.id) if self._workers is not None else None
        capacity = self._workers.capacity_of(member.id) if self._workers is not None else None
        offer, reserved = capacity or (member.offer, None)
        return MemberView(
            id=member.id,
            address=member.address,
            api_address=member.api_address,
            role=member.role,
            vote=vote,
            status=member_status,
            gossip="alive" if member.id == self._node_id else self._gossip.state_of(member.id),
            draining=member.draining,
            gone_by=member.gone_by,
            keeps_vote=member.keeps_vote,
            drained=member.draining and running == 0 and vote not in ("leader", "voter"),
            version=facts.version if facts is not None and facts.version else member.version,
            slots=member.slots,
            running=running,
            queues=member.queues,
            labels=member.labels,
            joined_at=member.joined_at,
            lag_entries=max(0, status.commit_index - match) if match is not None else None,
            rtt_ms=round(rtt_s * 1000, 3) if rtt_s is not None else None,
            detail=detail,
            paused=member.paused is not None,
            paused_by=member.paused.by if member.paused is not None else "",
            paused_since=member.paused.since if member.paused is not None else None,
            paused_reason=member.paused.reason if member.paused is not None else "",
            claimed_by=member.paused.claimed_by if member.paused is not None else "",
            clock_ahead_s=round(ahead_s, 3) + 0.0 if ahead_s is not None else None,  # no -0.0
            has_sandbox=None if sandbox_problem is None else not sandbox_problem,
            why_no_sandbox=sandbox_problem or "",
            limits=None if offer is None else "watched" if offer.why_watched else "kernel",
            why_watched="" if offer is None else offer.why_watched,
            offered=None if offer is None else _amounts(offer.size),
            reserved=None if reserved is None else _amounts(reserved),
            certificate_expires_at=self._rotation.expires_at(member.id)
            if self._rotation is not None
            else None,
        )

    def _member_status(self, member: ClusterMember, cluster_time: float) -> MemberStatus:
        """Return a member's status from the leader's task connection to it."""
        seen = "up" if member.up else "down"
        if self._workers is not None and self._log is not None and self._log.is_leader:
            seen = self._workers.status_of(member.id)
        if seen == "up":
            return "up"
        if seen == "joining" or (
            not member.up
            and cluster_time - member.joined_at < JOINING_S
            and self._gossip.state_of(member.id) not in ("suspect", "dead", "left")
        ):
            return "joining"
        return "deaf" if seen == "deaf" else "down"

    def _round_trips(self) -> dict[str, float]:
        """Return the lowest round-trip time to each peer, in seconds."""
        found: dict[str, float] = {}
        for link in self._mesh.links():
            if link.up and link.rtt_s is not None:
                found[link.peer] = min(link.rtt_s, found.get(link.peer, link.rtt_s))
        return found


_STILL_NEEDED: Final = "do not stop it yet: too few other voters are up, caught up and not draining"
_DETAILS: Final[dict[MemberStatus, str]] = {
    "up": "",
    "deaf": "it is up, but its task connection does not respond, so it gets no work",
    "down": "it is down: it has not reported to the leader",
    "joining": "it was admitted and has not reported yet",
    "unknown": "",
}
_DETAILS_WITHOUT_LEADER: Final[dict[MemberStatus, str]] = {
    "up": "",
    "deaf": "reachable by gossip (UDP), but it has no open peer connection (TCP)",
    "down": "unreachable from this node: it does not respond to gossip",
    "joining": "",
    "unknown": "no contact since this node started",
}


def _amounts(size: ResourceSize) -> dict[str, int | float]:
    return {**amounts_of(size), CPU: size.millicpu / 1000}
