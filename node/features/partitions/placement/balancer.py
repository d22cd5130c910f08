"""Carries out the moves of `balance.py` on the leader of one partition. The class does no I/O."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from node.cluster.membership.autopilot import (
    Action,
    AutopilotDecision,
    AutopilotMemory,
    AutopilotSettings,
    ClusterObservation,
    HandOver,
    Learn,
    Promote,
    Remove,
    VoterCandidate,
    is_eligible_voter,
    stable_in,
)
from node.cluster.membership.voter_policy import VoterBalancer
from node.features.partitions.placement.balance import Move


class BalanceAdvice(Struct, frozen=True):
    """The message from the leader of `default` to the leader of a partition."""

    votes: Mapping[str, int] = {}  # of each node, in all partitions
    move: Move | None = None


class PartitionBalancer(VoterBalancer):
    """Follows the latest advice, once the partition has been healthy under this leader for `home_after_s`."""

    def __init__(self, first_voters: tuple[str, ...], settings: AutopilotSettings) -> None:
        self.advice = BalanceAdvice()
        self._first_voters = first_voters
        self._settings = settings
        self._term = 0
        self._healthy_since = 0.0

    def load_of(self, node_id: str) -> int:
        if self.advice.votes:
            return self.advice.votes.get(node_id, 0)
        first = self._first_voters
        return first.index(node_id) if node_id in first else len(first)

    def adjust(
        self,
        decision: AutopilotDecision,
        now: ClusterObservation,
        memory: AutopilotMemory,
        at: float,
        term: int,
    ) -> AutopilotDecision:
        voters = [seat for seat in now.seats if seat.vote == "voter"]
        is_healthy = all(
            is_eligible_voter(seat) and not seat.draining and memory.health[seat.id].working
            for seat in voters
        )
        if term != self._term:
            self.advice = BalanceAdvice(self.advice.votes)
        if term != self._term or not is_healthy or any(seat.is_excused for seat in now.seats):
            self._term, self._healthy_since = term, at
            return decision
        move, seats = self.advice.move, {seat.id: seat for seat in now.seats}
        if move is None or at - self._healthy_since < self._settings.home_after_s:
            return decision
        source, target = seats.get(move.source), seats.get(move.target)
        if source is None or target is None or source.vote != "voter":
            return decision
        if not target.alive or not is_eligible_voter(target) or target.is_full:
            return decision
        # The autopilot would remove the target as a surplus learner, or any voter as a surplus voter.
        is_finishing = target.vote == "voter" and len(voters) % 2 == 0
        if decision.action not in (None, Remove(target.id)) and not is_finishing:
            return decision
        action = self._next_action(move, target, now, memory, at)
        if action is not None and at < memory.failures.get(action, (0, 0.0))[1]:
            action = None
        if action is None and target.vote != "learner":
            return decision
        text = f"moving the {move.what} from {move.source} to {move.target}, which has fewer partitions"
        return AutopilotDecision(action, text)

    def _next_action(
        self, move: Move, target: VoterCandidate, now: ClusterObservation, memory: AutopilotMemory, at: float
    ) -> Action | None:
        if move.what == "leadership":
            is_ready = target.vote == "voter" and memory.health[target.id].ready_since is not None
            return HandOver(target.id) if is_ready and move.source == now.leader_id else None
        if move.source == now.leader_id:
            return None
        if target.vote == "voter":
            return Remove(move.source) if memory.voters % 2 == 0 else None
        if target.vote == "none":
            has_slot = sum(seat.vote == "learner" for seat in now.seats) < self._settings.learners_max
            return Learn(target.id, target.address) if has_slot else None
        # The departing voter may have payloads or history that another one is still copying.
        is_complete = not target.value_awaited_s and all(
            seat.history_complete for seat in now.seats if seat.vote == "voter" and seat.id != now.leader_id
        )
        is_stable = stable_in(target, memory, at, self._settings) == 0.0
        return Promote(target.id) if is_complete and is_stable and memory.voters % 2 else None
