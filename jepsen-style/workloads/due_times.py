"""When the schedules of the lab are due, and which of these times must have been decided.

Dates go by what a majority of the voters' clocks shows. While those are wrong, so is the moment at which a schedule is
made or changed: a due time near it may belong to it or not. Times are Unix seconds, or seconds since the run began
where a name says `at`.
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

STEP: Final = 7  # from the second of one version to that of the next; 60 versions have seconds of their own
CLOCK_STALENESS_S: Final = 20.0
"""So long a leader may go by what a clock has shown before it was set right: a voter that was killed meanwhile tells
nothing until it is back."""
COUNT_S: Final = 2.0
"""Within so long it is seen that fewer vote."""
NEVER: Final = float("inf")


def name_of(kind: str, second: int, generation: int) -> str:
    """Of the schedule for this second of each minute: by a `list` of times, or `each` minute with a spread."""
    if kind == "list":
        return f"list{second}.{generation}"
    names = (f"each{second}-{n}.{generation}" for n in count())
    return next(name for name in names if spread_delay(name, 60.0) == second)


def second_of(name: str) -> int:
    """The one that it was made for."""
    return int(name[4:].partition(".")[0].partition("-")[0])


def times_of(name: str, version: int, first: float, last: float) -> list[int]:
    """What this version lists, or the minutes, between these."""
    second = (second_of(name) + STEP * version) % 60 if name.startswith("list") else 0
    return [time for time in range(int(first) // 60 * 60 + second, int(last) + 1, 60) if time >= first]


def text_of(time: float) -> str:
    """As the API writes it."""
    return datetime.fromtimestamp(time, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def moment_of(text: str) -> float:
    """Of a time in an answer."""
    return datetime.fromisoformat(text).timestamp()


@dataclass(frozen=True, slots=True)
class ClockBounds:
    """What the leader may have taken for the time: wall time of this host, and how wrong the clocks of voters were."""

    began: float
    clocks: dict[int, list[tuple[float, float, float]]]  # host -> (since when, offset, drift)
    fewer: Sequence[tuple[float, int, int]] = ()
    """(when, its host, how many), of a leader that had fewer voters than there should be."""

    def latest(self, first_at: float, last_at: float) -> float:
        """A majority shows no more than this, up to `last_at`. Where fewer voted, it may be those that were ahead;
        a sole voter is the leader."""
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
        """No majority shows less than this, from `first_at` on: it may be one that the slowest belongs to."""
        return self.began + first_at + min(map(min, self._offsets(first_at, last_at)), default=0.0)

    def _offsets(self, first_at: float, last_at: float) -> list[list[float]]:
        """Of each voter, all that counted between these."""
        found = []
        for jumps in self.clocks.values():
            offsets = [0.0]
            for (since, offset_s, drift), (until, *_) in zip(jumps, [*jumps[1:], (NEVER, 0, 0)], strict=True):
                if since <= last_at and until >= first_at - CLOCK_STALENESS_S:
                    offsets += [offset_s, offset_s + drift * (min(until, last_at) - since)]
            found.append(offsets)
        return found


def clock_bounds(events: Sequence[Event]) -> ClockBounds:
    """Of a history."""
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
    """One version of a list, or a schedule with a spread from its beginning to its end."""

    version: int
    begins: float  # what is due after this may be decided
    begun: float  # and after this it must
    closes: float = NEVER  # up to this it must
    closed: float = NEVER  # and after this it may not

    def may(self, name: str) -> list[int]:
        """Due times that may have a decision."""
        return self._between(name, self.begins, self.closed)

    def must(self, name: str) -> list[int]:
        """Those that must have one."""
        return self._between(name, self.begun, self.closes)

    def _between(self, name: str, after: float, until: float) -> list[int]:
        later = 0 if name.startswith("list") else second_of(name)
        if after >= until:
            return []
        return [time for time in times_of(name, self.version, after, until - later) if time > after]


def lifetimes(events: Sequence[Event]) -> dict[str, list[Lifetime]]:
    """Of each schedule, by what clients were told. Whoever changes or pauses one decides before that what is due; who
    deletes it does not."""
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
