"""Which region is home: the one that `--home` names, else that with most work. Pure.

Work is where people's starts arrive, then slots. Where tasks run says nothing, as they prefer the leader's region. The
choice is a row of the cluster, so an election does not move it; the leader moves it after a whole day that spoke
against it. A new leader begins to count anew, which only makes home stay longer.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from node.cluster.regions.resilience_report import join_names
from node.sites import Site

HOUR_S: Final = 3600.0
HOURS: Final = 24
"""Work that follows the sun has been everywhere by then."""
BUSY_HOURS: Final = 2
"""The best ones of a region that is not home do not count."""
MARGIN: Final = 1.5
"""So many times the work of home make another region home."""
STARTS_MIN: Final = 100
"""Fewer in a day, in all regions together, say nothing. Where there never were more, slots decide."""


class ConfiguredHome(NamedTuple):
    """What the members' `--home` comes to."""

    region: str  # "": nothing that could be home
    warnings: list[str]


def configured_home(sites: Iterable[Site], *, eligible: frozenset[str], chosen: str) -> ConfiguredHome:
    """`sites`: of all members. `able`: regions with a node that may lead. Of several names the most frequent counts,
    then `chosen`, which is home so far."""
    sites = list(sites)
    named = Counter(site.home for site in sites if site.home)
    there = {site.region for site in sites}
    warnings = [
        f"--home names {name}, where no node may lead: start one there that is neither a worker nor a witness"
        if name in there
        else f"--home names {name}, and no node stands there: start one with --region {name}, or correct the name"
        for name in sorted(named.keys() - eligible)
    ]
    region = min(named.keys() & eligible, key=lambda name: (-named[name], name != chosen, name), default="")
    if len(named) > 1:
        counts = join_names((f"{name} ({named[name]})" for name in sorted(named)), "and")
        follows = f", and {region} counts" if region else ""
        warnings.append(f"the nodes disagree about --home: {counts}{follows}. Give all of them the same")
    return ConfiguredHome(region, warnings)


class _Hour(NamedTuple):
    starts: Counter[str]
    slots: Mapping[str, int]


class RegionWorkload:
    """What one leader has seen of the work of each region."""

    def __init__(self) -> None:
        self._hours: deque[_Hour] = deque(maxlen=HOURS)
        self._began: tuple[float, Counter[str]] | None = None  # of this hour: when, and the totals then
        self._is_busy = False  # on any day so far: then a quiet one, such as a Sunday, says nothing

    def record(self, at: float, starts_total: Counter[str], slots: Mapping[str, int]) -> None:
        """`starts_total`: that have arrived in each region, since whenever."""
        if self._began is None or at - self._began[0] >= HOUR_S:
            if self._began is not None:
                self._hours.append(_Hour(starts_total - self._began[1], slots))
                self._is_busy |= sum(hour.starts.total() for hour in self._hours) >= STARTS_MIN
            self._began = at, starts_total

    def skip_hour(self) -> None:
        """This hour is not an ordinary one."""
        self._began = None

    def busier_region(self, home: str, eligible: frozenset[str]) -> str:
        """The region that has had clearly more work for a day; "": none."""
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
    """While there is none. In doubt the region that is `leading` stays so."""
    by = starts if sum(starts[name] for name in eligible) >= STARTS_MIN else slots
    return _clearly_most({name: by.get(name, 0) for name in eligible}, leading)


def _clearly_most(work: Mapping[str, int], holder: str) -> str:
    most = min(work, key=lambda name: (-work[name], name))
    return holder if holder in work and work[most] <= MARGIN * work[holder] else most
