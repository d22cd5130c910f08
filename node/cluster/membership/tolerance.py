"""Pure functions that describe the fault tolerance that a cluster loses when a node departs."""

from __future__ import annotations

from node.cluster.membership.autopilot import (
    AutopilotMemory,
    ClusterObservation,
    is_eligible_voter,
    losses_survived,
    majority,
)


def describe_lasting_loss(now: ClusterObservation, node_id: str) -> str:
    """Describe how the set of voters shrinks if no other node can take the node's place, or return ""."""
    voters = sum(seat.vote == "voter" for seat in now.seats)
    candidates = {
        seat.id for seat in now.seats if is_eligible_voter(seat) and (seat.alive or seat.vote == "voter")
    }
    before, after = (_odd(min(voters, len(ids))) for ids in (candidates, candidates - {node_id}))
    if after >= before:
        return ""
    return (
        f"no other node can replace {node_id}, so the cluster would have nodes for only "
        f"{_voters(after)} instead of {before}, and {_survives(after - majority(after))}"
    )


def describe_immediate_loss(now: ClusterObservation, memory: AutopilotMemory, node_id: str) -> str:
    """Describe the fault tolerance that is missing between a voter's removal and its replacement, or return ""."""
    rest = [seat for seat in now.seats if seat.vote == "voter" and seat.id != node_id]
    after = max(0, sum(memory.health[seat.id].working for seat in rest) - majority(len(rest)))
    if after >= losses_survived(now, memory):
        return ""
    return f"until another node has taken over the vote of {node_id}, the cluster {_survives(after)}"


def _odd(count: int) -> int:
    """Return the number of voters at which the autopilot settles with this many nodes."""
    return count if count % 2 else max(0, count - 1)


def _voters(count: int) -> str:
    return "1 voter" if count == 1 else f"{count} voters"


def _survives(losses: int) -> str:
    if losses <= 0:
        return "would not survive the loss of a voter"
    return f"would survive the loss of only {_voters(losses)}"
