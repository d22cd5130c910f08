"""Computes the scheduled times of the lab's schedules, and which of them must have been decided.

The cluster follows the clocks of a majority of voters. While those are wrong, so is the time at which a schedule is
created or changed, and a nearby scheduled time may or may not belong to it. Times are Unix seconds, except that names
with `at` are seconds since the run started.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import count
from typing import Final

from node.features.triggers.recurrence.scheduled_times import spread_delay
from workloads.verdicts import Event

STEP: Final = 7  # seconds between consecutive versions, so that 60 versions each have their own second
CLOCK_STALENESS_S: Final = 20.0
"""The time for which a leader may still use a clock's old reading. A killed voter reports nothing until it is back."""
COUNT_S: Final = 2.0
"""The time within which the workload notices a reduced number of voters."""
NEVER: Final = float("inf")


def name_of(kind: str, second: int, generation: int) -> str:
    """Return the name of the schedule for this second of each minute. `kind` is `list` (times) or `each` (spread)."""
    if kind == "list":
        return f"list{second}.{generation}"
    names = (f"each{second}-{n}.{generation}" for n in count())
    return next(name for name in names if spread_delay(name, 60.0) == second)


def second_of(name: str) -> int:
    """Return the second that the schedule was created for."""
    return int(name[4:].partition(".")[0].partition("-")[0])


def times_of(name: str, version: int, first: float, last: float) -> list[int]:
    """Return the times from `first` to `last` that this version lists, or the full minutes for an `each` schedule."""
    second = (second_of(name) + STEP * version) % 60 if name.startswith("list") else 0
    return [time for time in range(int(first) // 60 * 60 + second, int(last) + 1, 60) if time >= first]


def text_of(time: float) -> str:
    """Format a time as the API does."""
    return datetime.fromtimestamp(time, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def moment_of(text: str) -> float:
    """Parse a time from an API response."""
    return datetime.fromisoformat(text).timestamp()


@dataclass(frozen=True, slots=True)
class ClockBounds:
    """Bounds on the leader's idea of the time, from this host's wall clock and the skew of the voters' clocks."""

    began: float
    clocks: dict[int, list[tuple[float, float, float]]]  # host -> (since when, offset, drift)
    fewer: Sequence[tuple[float, int, int]] = ()
    """(time, leader's host, voter count) for each sighting of a leader with too few voters."""

    def latest(self, first_at: float, last_at: float) -> float:
        """Return an upper bound on the majority's time up to `last_at`.

        With fewer voters, the remaining ones may be those with the fastest clocks. A sole voter is the leader.
        """
        ahead = dict(zip(self.clocks, map(max, self._offsets(first_at, last_at)), strict=True))
        if not ahead:
            return self.began + last_at
        offsets = sorted(ahead.values(), reverse=True)
        of_fewer = [
            ahead.get(leader, 0.0) if voters == 1 else offsets[min(voters, len(offsets)) // 2]
            for at, leader, voters in self.fewer
            if first_at - CLOCK_STALENESS_S <= at <= last_at + COUNT_S
        ]
        return self.began + last_at + max([offsets[len(offsets) // 2], *of_fewer])

    def earliest(self, first_at: float, last_at: float) -> float:
        """Return a lower bound on the majority's time from `first_at` on. The majority may include the
        slowest clock.
        """
        return self.began + first_at + min(map(min, self._offsets(first_at, last_at)), default=0.0)

    def _offsets(self, first_at: float, last_at: float) -> list[list[float]]:
        """Return each voter's clock offsets that could have applied during the interval."""
        found = []
        for jumps in self.clocks.values():
            offsets = [0.0]
            for (since, offset_s, drift), (until, *_) in zip(jumps, [*jumps[1:], (NEVER, 0, 0)], strict=True):
                if since <= last_at and until >= first_at - CLOCK_STALENESS_S:
                    offsets += [offset_s, offset_s + drift * (min(until, last_at) - since)]
            found.append(offsets)
        return found


def clock_bounds(events: Sequence[Event]) -> ClockBounds:
    """Build the clock bounds from a history."""
    clocks: dict[int, list[tuple[float, float, float]]] = defaultdict(list)
    for event in events:
        if event["type"] == "clock":
            clocks[event["key"]].append(tuple(event["value"]))
    began = next((event["value"] for event in events if event["type"] == "wall"), 0.0)
    return ClockBounds(
        began, clocks, [(e["at"], e["key"], e["value"]) for e in events if e["type"] == "voters"]
    )


@dataclass(slots=True)
class Lifetime:
    """The lifetime of one version of a `list` schedule, or of a whole `each` schedule."""

    version: int
    begins: float  # later times may be decided
    begun: float  # later times must be decided
    closes: float = NEVER  # times up to this must be decided
    closed: float = NEVER  # later times must not be decided

    def may(self, name: str) -> list[int]:
        """Return the scheduled times that may have a decision."""
        return self._between(name, self.begins, self.closed)

    def must(self, name: str) -> list[int]:
        """Return the scheduled times that must have a decision."""
        return self._between(name, self.begun, self.closes)

    def _between(self, name: str, after: float, until: float) -> list[int]:
        later = 0 if name.startswith("list") else second_of(name)
        if after >= until:
            return []
        return [time for time in times_of(name, self.version, after, until - later) if time > after]


def lifetimes(events: Sequence[Event]) -> dict[str, list[Lifetime]]:
    """Return the lifetimes of each schedule, based on the responses that clients got.

    Changing or pausing a schedule first decides everything that is due. Deleting it does not.
    """
    clocks = clock_bounds(events)
    found: dict[str, list[Lifetime]] = defaultdict(list)
    settled: dict[str, float] = {}
    begun_at: dict[tuple[str, str], float] = {}
    for event in events:
        name, act, at = str(event.get("key")), str(event.get("f")), event["at"]
        life = found[name][-1] if name in found else None
        if event["type"] == "invoke":
            begun_at[name, act] = at
        elif event["type"] == "looked":
            assert life is not None
            life.closes = min(life.closes, clocks.began + event["value"])
            for each in found[name]:
                each.closed = min(each.closed, clocks.latest(0.0, at + CLOCK_STALENESS_S))
        elif event["type"] in ("ok", "info") and act in ("put", "pause", "resume", "delete"):
            since_at, is_known = begun_at[name, act], event["type"] == "ok"
            earliest, latest = clocks.earliest(since_at, at), clocks.latest(since_at, at)
            if act in ("pause", "resume"):
                settled[name] = earliest if is_known else settled[name]
                continue
            if life is not None and name.startswith("list") and life.closed == NEVER:
                life.closes = min(life.closes, settled[name] if act == "delete" else earliest)
                life.closed = clocks.latest(0.0, at) if is_known else NEVER
            settled[name] = earliest
            if act == "put" and (life is None or name.startswith("list")):
                found[name].append(Lifetime(event["value"], earliest, latest if is_known else NEVER))
    return found
