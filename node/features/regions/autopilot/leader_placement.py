"""Pure functions that choose where the leader should be in a multi-region cluster."""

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
"""Each voter makes its region count as this much closer, so that votes do not move with every latency change."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionObservation:
    """The leader's current knowledge of the regions, apart from the location of each node."""

    home: str = ""  # "" if not chosen yet
    drained: frozenset[str] = frozenset()
    drill: str | None = None  # the region of the running drill
    round_trips_s: Mapping[str, Mapping[str, float]] = field(default_factory=dict)  # measured pairs only

    def round_trip_s(self, one: str, other: str) -> float:
        """Return the round-trip time between two regions, or infinity if it is unknown."""
        return 0.0 if one == other else self.round_trips_s.get(one, {}).get(other, inf)


def has_regions(now: ClusterObservation) -> bool:
    """Return whether placement matters, because members span regions or include a witness."""
    members = [seat for seat in now.seats if seat.member]
    return any(seat.is_witness or seat.region != members[0].region for seat in members)


def leader_of(now: ClusterObservation) -> VoterCandidate:
    """Return the leader that made this observation."""
    return next(seat for seat in now.seats if seat.id == now.leader_id)


def nearest_first(now: ClusterObservation, regions: RegionObservation) -> tuple[str, ...]:
    """Return all regions: home first, then by latency from home, or by voter count if any latency is unknown."""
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
    """Return the candidates that can lead, ordered by distance from home, with drained regions last."""
    order = nearest_first(now, regions)
    return sorted(
        (seat for seat in candidates if not seat.is_witness and seat.region != regions.drill),
        key=lambda seat: (seat.region in regions.drained, order.index(seat.region), -seat.match, seat.id),
    )


def possible_successors(
    now: ClusterObservation, regions: RegionObservation, memory: AutopilotMemory
) -> list[VoterCandidate]:
    """Return the voters that could take over leadership, best first."""
    candidates = [
        seat
        for seat in now.seats
        if seat.vote == "voter"
        and seat.id != now.leader_id
        and is_eligible_voter(seat)
        and not seat.draining
        and memory.health[seat.id].working
    ]
    return sorted(rank_successors(candidates, now, regions), key=lambda seat: seat.is_full)


def stable_successors(
    now: ClusterObservation, regions: RegionObservation, memory: AutopilotMemory
) -> list[VoterCandidate]:
    """Return the possible successors that would not have to transfer leadership again."""
    return [
        seat
        for seat in possible_successors(now, regions, memory)
        if not seat.is_full and seat.region not in regions.drained
    ]


def successors_of_witness(now: ClusterObservation, regions: RegionObservation, last_index: int) -> list[str]:
    """Return the voters to which an elected witness can transfer leadership immediately.

    Any full voter is a better leader. A witness never acts as leader, so it knows only what each voter has
    acknowledged.
    """
    caught_up = [
        seat for seat in now.seats if seat.vote == "voter" and seat.member and seat.match >= last_index
    ]
    found = rank_successors(caught_up, now, regions) or [seat for seat in caught_up if not seat.is_witness]
    return [seat.id for seat in sorted(found, key=lambda seat: seat.draining) if seat.id != now.leader_id]


def commit_round_trip_s(region: str, now: ClusterObservation, regions: RegionObservation) -> float:
    """Return the round-trip time from a region to a majority of the voters, or infinity if it is unknown."""
    voters = [seat for seat in now.seats if seat.vote == "voter"]
    round_trips = sorted(regions.round_trip_s(region, seat.region) if seat.alive else inf for seat in voters)
    return round_trips[majority(len(voters)) - 1]


def faster_successors(
    now: ClusterObservation, regions: RegionObservation, memory: AutopilotMemory, settings: AutopilotSettings
) -> list[VoterCandidate]:
    """Return the successors that would more than halve the commit latency, if the leader's region is slow."""
    here_s = commit_round_trip_s(leader_of(now).region, now, regions)
    if not settings.slow_commit_s < here_s < inf:
        return []
    found = stable_successors(now, regions, memory)
    return [seat for seat in found if commit_round_trip_s(seat.region, now, regions) < here_s / 2]


def successors_at_home(
    now: ClusterObservation, regions: RegionObservation, memory: AutopilotMemory, settings: AutopilotSettings
) -> list[VoterCandidate]:
    """Return the ready successors in the home region, if the leader is elsewhere and home is not too slow."""
    home, here = regions.home, leader_of(now).region
    if not home or home == here:
        return []
    there_s = commit_round_trip_s(home, now, regions)
    if there_s == inf:  # home has not reported its latencies
        there_s = regions.round_trip_s(here, home)
    if settings.slow_commit_s < there_s < inf and there_s > commit_round_trip_s(here, now, regions):
        return []
    return [
        seat
        for seat in stable_successors(now, regions, memory)
        if seat.region == home and memory.health[seat.id].ready_since is not None
    ]
