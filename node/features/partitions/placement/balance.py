"""Plans how to spread the voters and leaders of partitions over the nodes. The module is pure.

A vote or a leadership moves only to a node that has at least two fewer of them, so each move improves the balance and
none is ever undone. Moves stay inside a region. The voters and the leader of `default` count as load, but never move.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Literal

from msgspec import Struct

from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.features.partitions.placement.health import PartitionHealth, VoterHealth, fatal_regions_of


class Move(Struct, frozen=True):
    """Moves one partition's vote or leadership between two nodes."""

    what: Literal["vote", "leadership"]
    source: str
    target: str


class NodeLoads:
    """Counts the partitions in which each node votes, and those that it leads."""

    def __init__(self, partitions: Iterable[PartitionHealth]) -> None:
        self.votes: Counter[str] = Counter()
        self.leads: Counter[str] = Counter()
        for health in partitions:
            self.votes.update(voter.id for voter in health.voters)
            self.leads[health.leader_id] += 1


def plan_moves(partitions: Mapping[str, PartitionHealth], nodes: Mapping[str, str]) -> dict[str, Move]:
    """Return at most one move for each partition. `nodes` has the region of each node that can vote and lead."""
    loads, moves = NodeLoads(partitions.values()), {}
    receiving: set[str] = set()  # A node copies one partition at a time.
    for name, health in sorted(partitions.items(), key=lambda item: (not item[1].learners, item[0])):
        if name == DEFAULT_PARTITION or not is_settled(health.voters):
            continue
        peers = [
            voter.id
            for voter in health.voters
            if voter.id != health.leader_id and nodes.get(voter.id) == health.leader_region
        ]
        heir = min(peers, key=lambda id: (loads.leads[id], id), default="")
        move = _best_vote_move(health, nodes, loads, may_move_leader=bool(heir))
        if move is not None and move.source != health.leader_id:
            if move.target not in receiving:
                receiving.add(move.target)
                loads.votes.update({move.source: -1, move.target: 1})
                moves[name] = move
        # A leader hands over first, and its vote moves in a later round.
        elif move is not None or (heir and loads.leads[health.leader_id] - loads.leads[heir] >= 2):
            loads.leads.update({health.leader_id: -1, heir: 1})
            moves[name] = Move("leadership", health.leader_id, heir)
    return moves


def is_settled(voters: tuple[VoterHealth, ...]) -> bool:
    """Return whether a partition has an odd number of voters, at least three, and all of them work."""
    return len(voters) >= 3 and len(voters) % 2 == 1 and all(voter.is_live for voter in voters)


def _best_vote_move(
    health: PartitionHealth, nodes: Mapping[str, str], loads: NodeLoads, *, may_move_leader: bool
) -> Move | None:
    """Return the best move whose temporary extra voter does not make the partition depend on another region."""
    voting, fatal = {voter.id for voter in health.voters}, set(fatal_regions_of(health.voters))
    possible = [
        Move("vote", voter.id, target)
        for voter in health.voters
        if voter.id in nodes
        and (may_move_leader or voter.id != health.leader_id)
        and set(fatal_regions_of((*health.voters, voter))) <= fatal
        for target, region in nodes.items()
        if region == voter.region
        and target not in voting
        and loads.votes[voter.id] - loads.votes[target] >= 2
    ]

    def rank(move: Move) -> tuple[object, ...]:
        is_leader, is_new = move.source == health.leader_id, move.target not in health.learners
        return (
            is_leader,
            is_new,
            loads.votes[move.target],
            -loads.votes[move.source],
            move.target,
            move.source,
        )

    return min(possible, key=rank, default=None)
