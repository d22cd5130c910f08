"""Where the leader should stand, in a cluster with regions. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from math import inf
from typing import Final

from node.cluster.membership.autopilot import (
    AutopilotMemory,
    AutopilotSettings,
    ClusterObservation,
    VoterCandidate,
    is_eligible_voter,
    majority,
)

VOTE_BONUS: Final = 0.85
VOTE_BONUS_S: Final = 0.002
"""For each of its votes a region counts as so much nearer: votes do not follow every change of a round trip."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionObservation:
    """What the leader knows of regions, beside where each node stands."""

    home: str = ""  # "": none is chosen
    drained: frozenset[str] = frozenset()
    drill: str | None = None  # the region of the one that runs
    round_trips_s: Mapping[str, Mapping[str, float]] = field(default_factory=dict)  # those that are known

    def round_trip_s(self, one: str, other: str) -> float:
        """inf: not known."""
        return 0.0 if one == other else self.round_trips_s.get(one, {}).get(other, inf)


def has_regions(now: ClusterObservation) -> bool:
    """Does it matter which of the nodes vote and lead?"""
    members = [seat for seat in now.seats if seat.member]
    return any(seat.is_witness or seat.region != members[0].region for seat in members)


def leader_of(now: ClusterObservation) -> VoterCandidate:
    """Whose picture `now` is."""
    return next(seat for seat in now.seats if seat.id == now.leader_id)


def nearest_first(now: ClusterObservation, regions: RegionObservation) -> tuple[str, ...]:
    """All regions: home, then the others by their distance from it. While one is not measured, votes decide."""
    living = {seat.region for seat in now.seats if seat.member and (seat.alive or seat.vote == "voter")}
    home = regions.home if regions.home and regions.home in living else leader_of(now).region
    votes = Counter(seat.region for seat in now.seats if seat.vote == "voter" and seat.member)
    others = {seat.region for seat in now.seats} - {home}
    measured = {seat.region for seat in now.seats if seat.member and seat.alive}
    is_known = all(regions.round_trip_s(home, region) < inf for region in measured)

    def distance(region: str) -> tuple[float, int, str]:
        took_s = (
            regions.round_trip_s(home, region) * VOTE_BONUS ** votes[region] - VOTE_BONUS_S * votes[region]
        )
        return took_s if is_known else 0.0, -votes[region], region

    return (home, *sorted(others, key=distance))


def rank_successors(
    candidates: Iterable[VoterCandidate], now: ClusterObservation, regions: RegionObservation
) -> list[VoterCandidate]:
    """Those of `fit` that may lead, the best first: at home, else near it; those of a drained region last."""
    order = nearest_first(now, regions)
    return sorted(
        (seat for seat in candidates if not seat.is_witness and seat.region != regions.drill),
        key=lambda seat: (seat.region in regions.drained, order.index(seat.region), -seat.match, seat.id),
    )


def possible_successors(
    now: ClusterObservation, regions: RegionObservation, memory: AutopilotMemory
) -> list[VoterCandidate]:
    """Voters that could lead instead, the best first."""
    candidates = [
        seat
        for seat in now.seats
        if seat.vote == "voter"
        and seat.id != now.leader_id
        and is_eligible_voter(seat)
        and memory.health[seat.id].working
    ]
    return sorted(rank_successors(candidates, now, regions), key=lambda seat: seat.is_full)


def stable_successors(
    now: ClusterObservation, regions: RegionObservation, memory: AutopilotMemory
) -> list[VoterCandidate]:
    """Those that would have no reason to hand over again."""
    return [
        seat
        for seat in possible_successors(now, regions, memory)
        if not seat.is_full and seat.region not in regions.drained
    ]


def successors_of_witness(now: ClusterObservation, regions: RegionObservation, last_index: int) -> list[str]:
    """To whom a witness that was elected can hand over at once. Any other voter is better than it is, and as it takes
    no office, it knows no more of them than what they have acknowledged."""
    caught_up = [
        seat for seat in now.seats if seat.vote == "voter" and seat.member and seat.match >= last_index
    ]
    found = rank_successors(caught_up, now, regions) or [seat for seat in caught_up if not seat.is_witness]
    return [seat.id for seat in sorted(found, key=lambda seat: seat.draining) if seat.id != now.leader_id]


def commit_round_trip_s(region: str, now: ClusterObservation, regions: RegionObservation) -> float:
    """From there to a majority of the voters and back. inf: not known."""
    voters = [seat for seat in now.seats if seat.vote == "voter"]
    round_trips = sorted(regions.round_trip_s(region, seat.region) if seat.alive else inf for seat in voters)
    return round_trips[majority(len(voters)) - 1]


def faster_successors(
    now: ClusterObservation, regions: RegionObservation, memory: AutopilotMemory, settings: AutopilotSettings
) -> list[VoterCandidate]:
    """If the leader's region is slow: those under which a commit would take less than half as long."""
    here_s = commit_round_trip_s(leader_of(now).region, now, regions)
    if not settings.slow_commit_s < here_s < inf:
        return []
    found = stable_successors(now, regions, memory)
    return [seat for seat in found if commit_round_trip_s(seat.region, now, regions) < here_s / 2]


def successors_at_home(
    now: ClusterObservation, regions: RegionObservation, memory: AutopilotMemory, settings: AutopilotSettings
) -> list[VoterCandidate]:
    """If the leader is elsewhere, and home is fit to have it."""
    home, here = regions.home, leader_of(now).region
    if not home or home == here:
        return []
    there_s = commit_round_trip_s(home, now, regions)
    if there_s == inf:  # it has not told
        there_s = regions.round_trip_s(here, home)
    if settings.slow_commit_s < there_s < inf and there_s > commit_round_trip_s(here, now, regions):
        return []
    return [
        seat
        for seat in stable_successors(now, regions, memory)
        if seat.region == home and memory.health[seat.id].ready_since is not None
    ]
