"""What the leader gathers for the autopilot of a cluster with regions, and its choice of home."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Mapping
from math import inf
from typing import Final, Protocol

from node.cluster import home, leading, shortfall
from node.cluster.arrivals import Arrivals
from node.cluster.autopilot import AutopilotSettings, ClusterNow, Memory
from node.cluster.faces import MembersFace
from node.cluster.leading import RegionsNow
from node.cluster.placing import SPREAD_VOTERS
from node.coordinator.run.commands.regions import SetHome
from node.coordinator.state.levels import REGIONS_LEVEL
from node.errors import ThaiyyalError
from node.sites import site_of

log = logging.getLogger(__name__)

ASK_AFTER_LOOKS: Final = 5
"""Between two questions to the other regions for their round trips, while the leader has a use for them."""


class DistancesFace(Protocol):
    """`node.cluster.distances.Distances`."""

    def to_region(self, region: str) -> float | None: ...

    async def table(self) -> Mapping[str, Mapping[str, float]]: ...


class Siting:
    """On every node that may lead."""

    def __init__(
        self,
        coordinator: MembersFace,
        *,
        distances: DistancesFace | None,
        arrivals: Arrivals | None,
        settings: AutopilotSettings,
        clock: Callable[[], float],
    ) -> None:
        self._coordinator = coordinator
        self._distances = distances
        self._arrivals = arrivals
        self._settings = settings
        self._clock = clock
        self.forget()

    def forget(self) -> None:
        """This node does not lead."""
        self._work = home.Work()
        self._table: Mapping[str, Mapping[str, float]] = {}
        self._asked_at = -inf
        self._homeless_since: float | None = None

    def regions_now(self, now: ClusterNow) -> RegionsNow:
        """Beside `now`."""
        rows = self._coordinator.state.regions
        trips = {region: dict(row) for region, row in self._table.items()}
        here = leading.leader_of(now).region
        for region in {seat.region for seat in now.seats} - {here}:
            took_s = self._distances.to_region(region) if self._distances is not None else None
            if took_s is not None:
                trips.setdefault(here, {})[region] = trips.setdefault(region, {})[here] = took_s
        return RegionsNow(
            home=self._named(now).region or self._chosen(now),
            drained=frozenset(rows.drained),
            drill=None if rows.drill is None else rows.drill.region,
            round_trips_s=trips,
        )

    def outlook(self, now: ClusterNow, memory: Memory, plans: tuple[str, ...]) -> shortfall.Outlook:
        """For people."""
        regions = {site_of(member.labels).region for member in self._coordinator.members()}
        fatal = shortfall.fatal_now(now, memory)
        named, chosen = self._named(now), self._chosen(now)
        reason = "named by --home" if named.region else "it has most work" if chosen else "none is chosen yet"
        return shortfall.Outlook(
            survives=not fatal,
            fatal=fatal,
            missing=shortfall.missing(now, memory, regions=regions, voters=self._settings.voters),
            home=named.region or chosen,
            home_reason=reason,
            warnings=named.warnings,
            plans=list(plans),
        )

    def _chosen(self, now: ClusterNow) -> str:
        chosen = self._coordinator.state.regions.home.region
        return chosen if chosen in _able(now) else ""

    def _named(self, now: ClusterNow) -> home.Named:
        sites = (site_of(member.labels) for member in self._coordinator.members())
        return home.named_home(sites, able=_able(now), chosen=self._chosen(now))

    async def measure(self, now: ClusterNow) -> None:
        """A leader at home, and not slow, needs only its own round trips: it asks nobody, so the cluster rests."""
        regions, here = self.regions_now(now), leading.leader_of(now).region
        is_slow = self._settings.slow_commit_s < leading.commit_way_s(here, now, regions) < inf
        if (
            self._distances is None
            or regions.drill is not None
            or (regions.home in ("", here) and not is_slow)
        ):
            self._table = {}
        elif self._clock() - self._asked_at >= ASK_AFTER_LOOKS * self._settings.interval_s:
            self._table = await self._distances.table()
            self._asked_at = self._clock()

    async def keep_home(self, now: ClusterNow, memory: Memory) -> None:
        """Record which region is home, if that has changed."""
        rows = self._coordinator.state.regions
        if rows.drill is not None or self._coordinator.cluster_level() < REGIONS_LEVEL:
            self._work.skip()
            return
        region = self._choice(now, memory)
        if not region or region == rows.home.region:
            return
        said = {"event": "cluster.home_chosen", "region": region}
        try:
            await self._coordinator.propose(SetHome(region))
        except ThaiyyalError as error:  # the next look tries again, or the next leader
            log.info("the home region was not recorded", extra={**said, "reason": error.message})
            return
        self._work = home.Work()
        log.info("the home region is chosen", extra=said)

    def _choice(self, now: ClusterNow, memory: Memory) -> str:
        """Empty while there is none: the first waits until the cluster stands, or it would be who has joined first."""
        at, able, chosen = self._clock(), _able(now), self._chosen(now)
        members = self._coordinator.members()
        regions = {member.id: site_of(member.labels).region for member in members}
        starts = self._arrivals.by_region(regions) if self._arrivals is not None else Counter()
        slots: Counter[str] = Counter()
        for member in members:
            slots[regions[member.id]] += member.slots if member.up else 0
        if self._coordinator.state.regions.drained or not all(
            seat.alive for seat in now.seats if seat.vote == "voter"
        ):
            self._work.skip()
        else:
            self._work.note(at, starts, slots)
        if named := self._named(now).region:
            return named
        if chosen:
            self._homeless_since = None
            return self._work.better_than(chosen, able) or chosen
        if not able or any(seat.member and not seat.region for seat in now.seats):
            return ""  # nodes are still being given their regions
        self._homeless_since = at if self._homeless_since is None else self._homeless_since
        stands = not shortfall.fatal_now(now, memory) and memory.voters >= SPREAD_VOTERS
        if not stands and at - self._homeless_since < self._settings.home_after_s:
            return ""
        return home.first_home(able, starts, slots, leading.leader_of(now).region)


def _able(now: ClusterNow) -> frozenset[str]:
    """Regions that have a name, and a member that may lead."""
    return frozenset(
        seat.region for seat in now.seats if seat.may_vote and seat.region and not seat.is_witness
    )
