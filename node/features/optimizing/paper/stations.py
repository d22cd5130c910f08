"""The workers that there were, and what a task's way to them took.

The cluster knows its members as they are now. The tables know who ran what: a node was full while its tasks waited, and
so had as many slots as it then ran; it was away while it ran nothing and the tasks of its like waited.
"""

from __future__ import annotations

import math
import random
import statistics
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from node.coordinator.leader.lanes import Labels
from node.features.optimizing.paper.beside import HELD_S_MIN, Beside
from node.features.optimizing.paper.course import Course
from node.features.optimizing.paper.levels import Levels
from node.features.optimizing.paper.outcome import Change, Node, paper_workers_max
from node.features.optimizing.paper.recording import UNKNOWN, Recording, Try
from node.offer import Offer
from workflow.messages import Size
from workflow.resources import CPU, MEMORY, amounts_of

WAY_S_MAX: Final = 0.25
"""A longer wait beside a free slot is not taken for the way: the replay lacks it, and may miss the recording for it."""
_WAY_S: Final = 0.002
"""Where no task has found a free slot."""
_WAITED_S: Final = 0.03
_RAN_S_MIN: Final = 0.01
"""Of shorter tasks the tables cannot tell how many ran at once."""
_AT_A_LOOK: Final = 200
_WAITED_MIN: Final = 5

Kind = tuple[frozenset[str] | None, Labels]
_Task = tuple[float, float, float]
"""(begin, end, ready)."""


@dataclass(frozen=True, slots=True)
class Station:
    """A worker. `slots`: (from when, how many), 0 while it is away. `is_known`: it has told them, or was full."""

    id: str
    kind: Kind
    offer: Offer | None
    slots: tuple[tuple[float, int], ...]
    is_known: bool = True

    def slots_at(self, at: float) -> int:
        """At that time."""
        return self.slots[bisect_right(self.slots, (at, math.inf)) - 1][1]


@dataclass(slots=True)
class _Seen:
    tasks: list[_Task] = field(default_factory=list)  # that held a slot for a while
    times: list[float] = field(default_factory=list)  # at which any has ended
    queues: set[str] = field(default_factory=set)
    labels: dict[str, str] = field(default_factory=dict)
    sized: list[tuple[Size, tuple[float, float]]] = field(default_factory=list)


class Stations:
    """`nodes`: the members, if they are known. Gives each attempt of the recording its `way_s`."""

    def __init__(self, recording: Recording, course: Course, beside: Beside, nodes: Sequence[Node]) -> None:
        self._since = recording.records[0].accepted
        self._until = max(record.accepted + record.duration_s for record in recording.records)
        self._told = {node.id: node for node in nodes}
        self._seen = _seen(recording, course, beside)
        self._levels = {id: Levels(task[:2] for task in seen.tasks) for id, seen in self._seen.items()}
        for node in nodes if "" not in self._seen else ():
            if node.takes_work and node.slots and node.joined_at <= self._since:
                self._seen.setdefault(node.id, _Seen())
        self._last_end = max(max(seen.times, default=0.0) for seen in self._seen.values())
        self._waited: dict[Kind, list[float]] = {}
        for id, seen in self._seen.items():
            waited = [ready for begin, _, ready in seen.tasks if begin - ready > WAY_S_MAX]
            self._waited.setdefault(self._kind(id), []).extend(waited)
        for waited in self._waited.values():
            waited.sort()
        busiest = sorted(self._seen, key=lambda id: (-len(self._seen[id].times), id))
        self.all: Final = [self._station(id) for id in busiest]
        self.last: Final = [station for station in self.all if station.slots[-1][1]]
        """Those that there were at the end."""
        ways = sorted(self._find_ways(recording, course)) or [_WAY_S]
        self.way_s: Final = ways[len(ways) // 2]
        """The usual one."""

    @property
    def are_too_many(self) -> bool:
        """For a replay."""
        return len(self.last) > paper_workers_max or len(self.all) > 10 * paper_workers_max

    def slots_at(self, at: float) -> int:
        """Of all together."""
        return sum(station.slots_at(at) for station in self.all)

    def changed(self, change: Change) -> list[Station]:
        """Further workers are like those of the end, in turn; of each kind one comes first."""
        stations = self.all
        if change.workers is not None:
            firsts = list({station.kind: station for station in reversed(self.last)}.values())[::-1]
            like = firsts + [station for station in self.last if station not in firsts]
            stations = [
                replace(each, id=str(number), slots=((-math.inf, each.slots[-1][1]),))
                for number in range(change.workers)
                for each in [like[number % len(like)]]
            ]
        if (slots := change.slots) is not None:
            stations = [
                replace(each, slots=tuple((at, had and slots) for at, had in each.slots)) for each in stations
            ]
        return stations

    def kinds_of(self, nodes: Sequence[str]) -> frozenset[Kind]:
        """Of nodes that have run something."""
        return frozenset(map(self._kind, nodes))

    def _kind(self, id: str) -> Kind:
        if (node := self._told.get(id)) is not None:
            return None if node.queues is None else frozenset(node.queues), tuple(sorted(node.labels.items()))
        seen = self._seen[id]
        return frozenset(seen.queues) if len(self._seen) > 1 else None, tuple(sorted(seen.labels.items()))

    def _station(self, id: str) -> Station:
        seen, node, kind = self._seen[id], self._told.get(id), self._kind(id)
        counts, was_full = self._counts(id, node.slots if node is not None else 0)
        away = list(self._away(seen, node, self._waited[kind]))
        whole = Station(id, kind, None, tuple(counts))
        slots = {at: count for at, count in counts if not any(since <= at < until for since, until in away)}
        for since, until in away:
            slots[since] = 0
            if until < math.inf:
                slots[until] = whole.slots_at(until)
        offer = node.offer if node is not None and node.offer is not None else _offer_for(seen.sized)
        return Station(id, kind, offer, tuple(sorted(slots.items())), was_full or node is not None)

    def _counts(self, id: str, told: int) -> tuple[list[tuple[float, int]], bool]:
        """Its slots over time, and whether it was ever full."""
        tasks = sorted(self._seen[id].tasks)
        starts = range(0, max(len(tasks) - _AT_A_LOOK // 2, 1), _AT_A_LOOK)
        looks = [tasks[at : at + _AT_A_LOOK if at != starts[-1] else None] for at in starts if tasks]
        found = [(min(task[2] for task in some), *self._look(id, some, told)) for some in looks]
        full = [count for _, count, is_full in found if is_full]
        counts = [(-math.inf, full[0] if full else max(told, 1, *(count for _, count, _ in found)))]
        for at, count, is_full in found:
            had = counts[-1][1]
            if count > had or (is_full and count < had):
                counts.append((max(at, counts[-1][0] + 1e-3), count if is_full else max(count, told)))
        return counts, bool(full)

    def _look(self, id: str, tasks: list[_Task], told: int) -> tuple[int, bool]:
        """(slots, True) of a node that was full during these tasks; else how many it had at least."""
        levels = self._levels[id]
        waits = [(max(ready + _WAITED_S, tasks[0][0]), begin) for begin, _, ready in tasks]
        waits = [(since, until) for since, until in waits if until > since]
        if (
            len(waits) >= _WAITED_MIN
            and statistics.fmean(end - begin for begin, end, _ in tasks) >= _RAN_S_MIN
        ):
            waited_s = sum(until - since for since, until in waits)
            level = sum(levels.mean(since, until) * (until - since) for since, until in waits) / waited_s
            for slots in (told, math.ceil(level - 0.1)):
                is_near = slots and 0.88 * slots <= level <= slots + 0.1
                if is_near and (slots == told or self._peak(tasks) <= slots):
                    return slots, True
        peak = self._peak(tasks)
        if peak > told > 0:  # its word counts for more than a moment in which reports were late
            usual = sorted(levels.mean(begin, end) for begin, end, _ in tasks)[len(tasks) * 9 // 10]
            return (peak if usual > told + 0.5 else told), False
        return peak, False

    @staticmethod
    def _peak(tasks: list[_Task]) -> int:
        """Of the middles of tasks, which late reports hardly shift."""
        cut = [(begin, end, max((end - begin) / 4, _RAN_S_MIN)) for begin, end, _ in tasks]
        return Levels((begin + margin, end - margin) for begin, end, margin in cut).peak

    def _away(self, seen: _Seen, node: Node | None, waited: list[float]) -> Iterator[tuple[float, float]]:
        """(since, until), in their order."""
        is_gone = bool(self._told) and (node is None or not node.takes_work)
        near_the_end = self._until - max((self._until - self._since) / 20, 10.0)
        is_last = bool(seen.times) and max(seen.times) >= self._last_end
        spans = sorted([(ready, end) for _, end, ready in seen.tasks] + [(at, at) for at in seen.times])
        since = -math.inf
        for begin, end in [*spans, (math.inf, math.inf)]:
            if begin > since:
                have_waited = bisect_left(waited, begin) - bisect_right(waited, since) >= _WAITED_MIN
                if begin == math.inf:
                    if not is_last and (have_waited or (is_gone and since < near_the_end)):
                        yield since + 1e-3, begin
                elif have_waited:
                    yield since + 1e-3, begin - WAY_S_MAX if begin - since > 2 * WAY_S_MAX else begin + 2e-3
                elif since == -math.inf and node is not None and self._since < node.joined_at < begin:
                    yield since, node.joined_at
                elif since == -math.inf and node is None and is_gone and begin - WAY_S_MAX > self._since:
                    yield since, begin - WAY_S_MAX
            since = max(since, end)

    def _find_ways(self, recording: Recording, course: Course) -> list[float]:
        """A task that has found a free slot has waited for nothing but the way; the others get the way of such a
        one."""
        stations = {station.id: station for station in self.all}
        ways, open_ = [], []
        for step, tries in recording.tries.items():
            leg = course.leg_of[step]
            last = [made for made in tries if made.queued_s != UNKNOWN]
            if leg.claim is not None and last:  # its runner has to start
                way_s = sorted(made.queued_s for made in last)[len(last) // 10]
                for made in last:
                    made.way_s = min(made.queued_s, way_s)
                continue
            is_waiting, awaits = course.steps[step].segment.effect == "wait", step in recording.awaiting
            for made in last:
                way_s = made.queued_s / (made.items + 1 if leg.loop == "while_loop" else 1 + is_waiting)
                if way_s <= WAY_S_MAX and (awaits or self._was_free(made, stations[made.node], is_waiting)):
                    made.way_s = way_s
                    ways.append(way_s)
                else:
                    open_.append((made, way_s))
        chance = random.Random(0)  # noqa: S311
        most_s = 3 * statistics.median(ways) if ways else 0.0  # a cold start is not to happen again and again
        usual = [way_s for way_s in ways if way_s <= most_s] or [_WAY_S]
        for made, way_s in open_:
            made.way_s = min(chance.choice(usual), way_s)
        return ways

    def _was_free(self, made: Try, station: Station, is_twice: bool) -> bool:
        levels, begin = self._levels[station.id], made.end - made.ran_s
        full = 0.7 * (station.slots_at(begin) or 1)  # above, it may have waited at one of the runners
        if not is_twice:
            return levels.mean(begin - made.queued_s, begin) < full
        half_s = made.queued_s / 2
        return max(levels.mean(made.ready, made.ready + half_s), levels.mean(begin - half_s, begin)) < full


def _seen(recording: Recording, course: Course, beside: Beside) -> dict[str, _Seen]:
    found: dict[str, _Seen] = {}
    has_names = any(made.node for tries in recording.tries.values() for made in tries)
    for step, tries in recording.tries.items():
        leg, queue = course.leg_of[step], course.steps[step].policy.queue or "default"
        takes_slot = not leg.loop and leg.steps[-1] not in recording.awaiting
        by_node: dict[str, list[Try]] = {}
        for made in tries:
            if made.node or not has_names:
                by_node.setdefault(made.node, []).append(made)
            else:  # it has reached none
                made.queued_s = UNKNOWN
        for node, ran in by_node.items():
            seen = found.setdefault(node, _Seen())
            seen.queues.add(queue)
            seen.labels.update(leg.labels[0])
            seen.times += [made.end for made in ran]
            if leg.claim is not None and leg.claim.size is not None:
                seen.sized += [(leg.claim.size, made.span) for made in ran]
            elif takes_slot:
                seen.tasks += [
                    (made.end - made.ran_s, made.end, made.end - made.ran_s - max(made.queued_s, 0.0))
                    for made in ran
                    if made.ran_s >= HELD_S_MIN
                ]
    for other in beside.others:
        for task in other.tasks:
            seen, lane = found.setdefault(task.node, _Seen()), beside.lanes[task.lane]
            seen.queues.add(lane.queue)
            seen.times.append(task.end)
            if lane.size is not None:
                seen.sized.append((lane.size, (task.begin, task.end)))
            else:
                seen.tasks.append((task.begin, task.end, task.ready))
    return found


def _offer_for(sized: list[tuple[Size, tuple[float, float]]]) -> Offer | None:
    """Of a node that has not told it: the most that was reserved on it."""
    if not sized:
        return None
    changes = sorted(
        ((at, sign, size) for size, span in sized for at, sign in zip(span, (1, -1), strict=True)),
        key=lambda change: change[:2],
    )
    held: dict[str, int] = {}
    most: dict[str, int] = {}
    for _, sign, size in changes:
        for name, amount in amounts_of(size).items():
            held[name] = held.get(name, 0) + sign * amount
            most[name] = max(most.get(name, 0), held[name], amount)
    return Offer(Size(most.pop(CPU, 0), most.pop(MEMORY, 0), tuple(sorted(most.items()))))
