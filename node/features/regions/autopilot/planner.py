"""Collects the inputs of the multi-region autopilot on the leader, and chooses the home region."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Mapping
from math import inf
from typing import Final, Protocol

from node.cluster.membership.autopilot import AutopilotMemory, AutopilotSettings, ClusterObservation
from node.cluster.rpc.start_counter import StartCounter
from node.coordinator.coordinator import Coordinator
from node.errors import ThaiyyalError
from node.features.regions.autopilot import home, leader_placement, resilience_report
from node.features.regions.autopilot.leader_placement import RegionObservation
from node.features.regions.autopilot.voter_placement import SPREAD_VOTERS
from node.features.regions.rows import RegionTables
from node.features.regions.state import SetHome
from node.identity.sites import site_of

log = logging.getLogger(__name__)

CHECKS_PER_FETCH: Final = 5
"""The number of autopilot checks between fetches of other regions' latencies, while the leader needs them."""


class RegionLatencySource(Protocol):
    """The required subset of `node.features.regions.latency.LatencyTracker`."""

    def to_region(self, region: str) -> float | None: ...

    async def table(self) -> Mapping[str, Mapping[str, float]]: ...


class RegionPlanner:
    """Tracks the load and latency of regions while this node leads. Every node that can lead has one."""

    def __init__(
        self,
        coordinator: Coordinator,
        *,
        distances: RegionLatencySource | None,
        arrivals: StartCounter | None,
        settings: AutopilotSettings,
        clock: Callable[[], float],
        partition_home: str = "",
    ) -> None:
        """Create the planner. `partition_home` replaces the `--home` of the nodes."""
        self._partition_home = partition_home
        self._coordinator = coordinator
        self._distances = distances
        self._arrivals = arrivals
        self._settings = settings
        self._clock = clock
        self.reset()

    def reset(self) -> None:
        """Discard the observations of an earlier leadership term."""
        self._work = home.RegionWorkload()
        self._table: Mapping[str, Mapping[str, float]] = {}
        self._fetched_at = -inf
        self._homeless_since: float | None = None

    def regions_now(self, now: ClusterObservation) -> RegionObservation:
        """Return the region observation that accompanies `now`."""
        rows = RegionTables(self._coordinator.state)
        trips = {region: dict(row) for region, row in self._table.items()}
        here = leader_placement.leader_of(now).region
        for region in {seat.region for seat in now.seats} - {here}:
            took_s = self._distances.to_region(region) if self._distances is not None else None
            if took_s is not None:
                trips.setdefault(here, {})[region] = trips.setdefault(region, {})[here] = took_s
        return RegionObservation(
            home=self._configured_home(now).region or self._recorded_home(now),
            drained=frozenset(rows.drained),
            drill=None if rows.drill is None else rows.drill.region,
            round_trips_s=trips,
        )

    def resilience_report(
        self, now: ClusterObservation, memory: AutopilotMemory, plans: tuple[str, ...]
    ) -> resilience_report.ResilienceReport:
        """Return the report on regions for operators."""
        regions = {site_of(member.labels).region for member in self._coordinator.cluster.members()}
        fatal = resilience_report.fatal_now(now, memory)
        named, chosen = self._configured_home(now), self._recorded_home(now)
        reason = (
            "set by --home"
            if named.region
            else "it has the most work"
            if chosen
            else "none has been chosen yet"
        )
        return resilience_report.ResilienceReport(
            survives=not fatal,
            fatal=fatal,
            missing=resilience_report.describe_shortfall(
                now, memory, regions=regions, voters=self._settings.voters
            ),
            home=named.region or chosen,
            home_reason=reason,
            warnings=named.warnings,
            plans=list(plans),
        )

    def _recorded_home(self, now: ClusterObservation) -> str:
        chosen = RegionTables(self._coordinator.state).home.region
        return chosen if chosen in _eligible_regions(now) else ""

    def _configured_home(self, now: ClusterObservation) -> home.ConfiguredHome:
        if self._partition_home:
            return home.ConfiguredHome(self._partition_home, [])
        sites = (site_of(member.labels) for member in self._coordinator.cluster.members())
        return home.configured_home(sites, eligible=_eligible_regions(now), chosen=self._recorded_home(now))

    async def measure(self, now: ClusterObservation) -> None:
        """Fetch other regions' latencies if they are needed.

        A leader that is at home and not slow needs only its own, so an idle cluster stays idle.
        """
        regions, here = self.regions_now(now), leader_placement.leader_of(now).region
        is_slow = (
            self._settings.slow_commit_s < leader_placement.commit_round_trip_s(here, now, regions) < inf
        )
        if (
            self._distances is None
            or regions.drill is not None
            or (regions.home in ("", here) and not is_slow)
        ):
            self._table = {}
        elif self._clock() - self._fetched_at >= CHECKS_PER_FETCH * self._settings.interval_s:
            self._table = await self._distances.table()
            self._fetched_at = self._clock()

    async def update_home(self, now: ClusterObservation, memory: AutopilotMemory) -> None:
        """Record which region is home, if that has changed."""
        rows = RegionTables(self._coordinator.state)
        if rows.drill is not None:
            self._work.skip_hour()
            return
        region = self._choose_home(now, memory)
        if not region or region == rows.home.region:
            return
        log_fields = {"event": "cluster.home_chosen", "region": region}
        try:
            await self._coordinator.commands.propose(SetHome(region))
        except ThaiyyalError as error:  # retried at the next check, or by the next leader
            log.info("the home region could not be recorded", extra={**log_fields, "reason": error.message})
            return
        self._work = home.RegionWorkload()
        log.info("the home region was chosen", extra=log_fields)

    def _choose_home(self, now: ClusterObservation, memory: AutopilotMemory) -> str:
        """Return the region that should be home, or "" if there is none yet.

        The first choice waits until the cluster has formed, because it would otherwise depend on the join order.
        """
        at, eligible, chosen = self._clock(), _eligible_regions(now), self._recorded_home(now)
        members = self._coordinator.cluster.members()
        regions = {member.id: site_of(member.labels).region for member in members}
        starts = self._arrivals.by_region(regions) if self._arrivals is not None else Counter()
        slots: Counter[str] = Counter()
        for member in members:
            slots[regions[member.id]] += member.slots if member.up else 0
        if RegionTables(self._coordinator.state).drained or not all(
            seat.alive for seat in now.seats if seat.vote == "voter"
        ):
            self._work.skip_hour()
        else:
            self._work.record(at, starts, slots)
        if named := self._configured_home(now).region:
            return named
        if chosen:
            self._homeless_since = None
            return self._work.busier_region(chosen, eligible) or chosen
        if not eligible or any(seat.member and not seat.region for seat in now.seats):
            return ""  # nodes are still being given their regions
        self._homeless_since = at if self._homeless_since is None else self._homeless_since
        is_formed = not resilience_report.fatal_now(now, memory) and memory.voters >= SPREAD_VOTERS
        if not is_formed and at - self._homeless_since < self._settings.home_after_s:
            return ""
        return home.first_home(eligible, starts, slots, leader_placement.leader_of(now).region)


def _eligible_regions(now: ClusterObservation) -> frozenset[str]:
    """Return the named regions that have a member that can lead."""
    return frozenset(
        seat.region for seat in now.seats if seat.may_vote and seat.region and not seat.is_witness
    )
