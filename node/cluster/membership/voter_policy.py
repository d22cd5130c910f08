"""The extension point for choosing the voters and the leader. See `BackgroundService.voter_policy`."""

from __future__ import annotations

from node.cluster.membership import autopilot
from node.cluster.membership.autopilot import (
    AutopilotDecision,
    AutopilotMemory,
    AutopilotSettings,
    ClusterObservation,
)
from node.coordinator.state.cluster.members import ClusterMember


class VoterBalancer:
    """Chooses among the nodes that a `VoterPolicy` treats alike. This default has no preference."""

    def load_of(self, node_id: str) -> int:
        """Return a node's `VoterCandidate.load`."""
        return 0

    def adjust(
        self,
        decision: AutopilotDecision,
        now: ClusterObservation,
        memory: AutopilotMemory,
        at: float,
        term: int,
    ) -> AutopilotDecision:
        """Return the policy's decision, or else a step that moves a vote or the leadership to a less loaded node."""
        return decision


class VoterPolicy:
    """Decides which nodes vote and which may lead. This default treats all eligible nodes alike."""

    def __init__(self, settings: AutopilotSettings) -> None:
        self.settings = settings
        self.balancer = VoterBalancer()

    def may_vote(self, member: ClusterMember) -> bool:
        """Return whether a member may become a voter."""
        return member.role == "voter"

    def decide(
        self, now: ClusterObservation, memory: AutopilotMemory, at: float, term: int
    ) -> AutopilotDecision:
        """Return the next change to the Raft group, if any. `term` is the Raft term of this leader."""
        return autopilot.decide(now, memory, at, self.settings)

    async def after_check(self, memory: AutopilotMemory) -> None:
        """Prepare for the next decision. The leader calls this, with a timeout, when no more changes are due."""

    def is_excused(self, member: ClusterMember) -> bool:
        """Return whether a member's absence is planned, and so does not count as downtime."""
        return False

    def successors(self, now: ClusterObservation, memory: AutopilotMemory) -> list[str]:
        """Return the ids of the voters that could lead now, best first."""
        fit = [
            seat
            for seat in now.seats
            if seat.vote == "voter"
            and seat.id != now.leader_id
            and seat.member
            and not seat.draining
            and memory.health[seat.id].working
            and not seat.is_full
        ]
        return [seat.id for seat in sorted(fit, key=lambda seat: (-seat.match, seat.id))]

    def successors_of_witness(self, now: ClusterObservation, last_index: int) -> list[str]:
        """Return the voters that can take over from an elected witness. The default policy has no witnesses."""
        return []

    # ---- for operators -------------------------------------------------------------------------------------

    def transfer_targets(self, now: ClusterObservation, memory: AutopilotMemory) -> list[str]:
        """Return the voters to which an operator may transfer leadership. Raises `Conflict` if it must not move."""
        return self.successors(now, memory)

    def check_may_lead(self, member: ClusterMember) -> None:
        """Raise `Conflict` if this policy does not let the member lead."""

    def voters_wanted(self, now: ClusterObservation, memory: AutopilotMemory, at: float) -> int:
        """Return the target number of voters."""
        return self.settings.voters

    def describe_drain(self, now: ClusterObservation, memory: AutopilotMemory, at: float) -> str:
        """Describe the fault tolerance that the cluster loses with its draining voters, or return ""."""
        return ""

    def describe_removal(self, now: ClusterObservation, memory: AutopilotMemory, node_id: str) -> str:
        """Describe the fault tolerance that the cluster would lose without this node, or return ""."""
        return ""

    def recovery_advice(self, node_id: str, advice: str) -> str:
        """Adapt the general `advice` that a node gives when it sees no quorum."""
        return advice
