"""Chooses the home region: the one that `--home` names, or else the busiest. The module does no I/O.

Load is measured by where users' starts arrive, and failing that by slots. Where tasks run is no evidence, because they
prefer the leader's region. The choice is replicated, so an election does not change it. The leader moves it only after
a full day of evidence. A new leader restarts the count, which can only delay a move.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from node.features.regions.autopilot.resilience_report import join_names
from node.identity.sites import Site

HOUR_S: Final = 3600.0
HOURS: Final = 24
"""The length of the observation window. It covers one full cycle of follow-the-sun load."""
BUSY_HOURS: Final = 2
"""The number of peak hours that are ignored for regions other than home."""
MARGIN: Final = 1.5
"""The factor by which a region's load must exceed that of home to replace it."""
STARTS_MIN: Final = 100
"""The minimum starts per day, over all regions, that count as evidence. Until it is reached, slots decide."""


class ConfiguredHome(NamedTuple):
    """The home region that results from the members' `--home` options."""

    region: str  # "" if no eligible region is named
    warnings: list[str]


def configured_home(sites: Iterable[Site], *, eligible: frozenset[str], chosen: str) -> ConfiguredHome:
    """Resolve the `--home` options in the sites of all members.

    `eligible` holds the regions with a node that can lead. The most frequent name wins, and ties go to `chosen`, the
    current home.
    """
    sites = list(sites)
    named = Counter(site.home for site in sites if site.home)
    there = {site.region for site in sites}
    warnings = [
        f"--home is {name}, but no node there can be the leader: start one there that is neither a worker nor "
        "a witness"
        if name in there
        else f"--home is {name}, but that region has no nodes: start one with --region {name}, or correct the name"
        for name in sorted(named.keys() - eligible)
    ]
    region = min(named.keys() & eligible, key=lambda name: (-named[name], name != chosen, name), default="")
    if len(named) > 1:
        counts = join_names((f"{name} ({named[name]})" for name in sorted(named)), "and")
        follows = f"; {region} is used" if region else ""
        warnings.append(f"the nodes disagree about --home: {counts}{follows}. Give all nodes the same value")
    return ConfiguredHome(region, warnings)


class _Hour(NamedTuple):
    starts: Counter[str]
    slots: Mapping[str, int]


class RegionWorkload:
    """Tracks the hourly load of each region, as observed by one leader."""

    def __init__(self) -> None:
        self._hours: deque[_Hour] = deque(maxlen=HOURS)
        self._began: tuple[float, Counter[str]] | None = None  # start time and totals of the current hour
        self._is_busy = False  # once set, a quiet day such as a Sunday is no evidence

    def record(self, at: float, starts_total: Counter[str], slots: Mapping[str, int]) -> None:
        """Record a sample. `starts_total` is the cumulative count of starts per region."""
        if self._began is None or at - self._began[0] >= HOUR_S:
            if self._began is not None:
                self._hours.append(_Hour(starts_total - self._began[1], slots))
                self._is_busy |= sum(hour.starts.total() for hour in self._hours) >= STARTS_MIN
            self._began = at, starts_total

    def skip_hour(self) -> None:
        """Discard the current hour, because it is not representative."""
        self._began = None

    def busier_region(self, home: str, eligible: frozenset[str]) -> str:
        """Return the region that has been clearly busier than `home` for a day, or ""."""
        hours = self._hours
        if len(hours) < HOURS:
            return ""
        if self._is_busy:
            work = {
                name: sum(sorted(hour.starts[name] for hour in hours)[:-BUSY_HOURS])
                for name in eligible - {home}
            }
            work[home] = sum(hour.starts[home] for hour in hours)
            if max(work.values()) < STARTS_MIN:
                return ""
        else:
            work = {name: min(hour.slots.get(name, 0) for hour in hours) for name in eligible - {home}}
            work[home] = max(hour.slots.get(home, 0) for hour in hours)
        found = _clearly_most(work, home)
        return "" if found == home else found


def first_home(eligible: frozenset[str], starts: Counter[str], slots: Mapping[str, int], leading: str) -> str:
    """Choose the initial home. The leader's region, `leading`, wins unless another is clearly busier."""
    by = starts if sum(starts[name] for name in eligible) >= STARTS_MIN else slots
    return _clearly_most({name: by.get(name, 0) for name in eligible}, leading)


def _clearly_most(work: Mapping[str, int], holder: str) -> str:
    most = min(work, key=lambda name: (-work[name], name))
    return holder if holder in work and work[most] <= MARGIN * work[holder] else most
