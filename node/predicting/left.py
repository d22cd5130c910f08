"""The time that an execution under way has left: what earlier ones had left when they stood where it stands.

"Where it stands" is its open steps, how long these have been open, and what it has done. No graph is needed: branches,
joins and repeats ahead are in the times of those that went on from there. An earlier visit of a step counts only if it
lasted longer than this one has so far. That is what makes the range hold for whoever looks, at whichever moment.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import accumulate, groupby
from typing import Final, NamedTuple

from node.predicting.quantiles import quantiles, worth
from node.predicting.runs import Kept, Runs, runs_min
from node.predicting.steps import size_class

alike_min: Final = 9
"""Executions that stood at the same place. Of fewer, not even the shortest and the longest hold 80 of 100."""
open_steps_max: Final = 16
"""Open steps of an execution that tell its end: those that take the most time."""
_SHARES: Final = (0.1, 0.5, 0.9)
_GOLDEN: Final = (math.sqrt(5) - 1) / 2  # its multiples spread evenly between 0 and 1


class Open(NamedTuple):
    """A step, as in `Visit`, that has had its turn `for_s` ago. Of a loop: `done` items have ended, and it runs
    `at_once` at a time. `due_s`: it is known to end in so many seconds, as a timer is."""

    step: str
    for_s: float
    size: int = 0
    done: int = 0
    at_once: int = 1
    due_s: float | None = None


class Left(NamedTuple):
    """Seconds from now: 10 of 100 end before `low_s`, 50 before `median_s`, and 10 after `high_s`. It is told by
    so many `runs`."""

    low_s: float
    median_s: float
    high_s: float
    runs: int


class _Past(NamedTuple):
    weight: float
    duration_s: float
    visits: list[Kept]


class _Stay(NamedTuple):
    """An earlier visit of an open step. `left_s`: what it says is left of the open one. `to_end_s`: what its run had
    left at the like moment, and `after_s` at its end. `apart`: classes between the two sizes."""

    run: int
    left_s: float
    to_end_s: float
    after_s: float
    apart: int


class _Told(NamedTuple):
    """What one moment of an earlier run says is left. `unlike`: in how many things it differs."""

    unlike: int
    run: int
    left_s: float


def time_left(
    runs: Runs, age_s: float, open: Sequence[Open] = (), done: Sequence[str] | None = None
) -> Left | None:
    """`age_s`: since it was accepted. `done`: the steps that have ended, each as often as it has; None if unknown.

    None where next to nothing is known: of too few executions, in a step that hardly any took, and later than nearly
    all were.
    """
    places = {step: place for place, step in enumerate(runs.steps)}
    if not runs.is_cut and any(each.step not in places for each in open):
        return None
    pasts = [_Past(*run) for run in runs.each()]
    had = _Done(None if done is None else Counter(places[step] for step in done if step in places))
    known = sorted((each for each in open if each.step in places), key=lambda each: places[each.step])
    if not known:
        return _of_nearest(pasts, list(_by_age(pasts, max(age_s, 0.0), had)))
    visits: dict[int, list[tuple[int, Kept]]] = {places[each.step]: [] for each in known[:open_steps_max]}
    for run, past in enumerate(pasts):
        for visit in past.visits:
            if visit[0] in visits:
                visits[visit[0]].append((run, visit))
    stays = {
        (place := places[each.step]): _stays(each, runs.growth[place], visits[place], pasts)
        for each in known[:open_steps_max]
    }
    return _of_nearest(pasts, list(_by_steps(pasts, stays, had))) if all(stays.values()) else None


def _of_nearest(pasts: Sequence[_Past], told: list[_Told]) -> Left | None:
    """Of those that differ in nothing; while these are fewer than 20, also of those that differ in one thing, and so on."""
    values: list[tuple[float, float]] = []
    weights: dict[int, float] = {}
    for _, equally_unlike in groupby(sorted(told), key=lambda each: each.unlike):
        for _, run, left_s in equally_unlike:
            values.append((left_s, pasts[run].weight))
            weights[run] = pasts[run].weight
        if worth(list(weights.values())) >= runs_min:
            break
    if len(weights) < alike_min:
        return None
    low_s, median_s, high_s = quantiles(values, _SHARES)
    return Left(low_s, median_s, high_s, len(weights))


class _Done:
    """What the execution has done, by the places of its steps, to be held against moments of earlier runs."""

    def __init__(self, counts: Counter[int] | None) -> None:
        self.counts = counts
        self._courses: dict[int, list[int]] = {}

    def unlike(self, run: int, visits: Sequence[Kept], to_end_s: float) -> int:
        """Visits that one had ended and the other had not, when that run had so much left."""
        if self.counts is None:
            return 0
        if run not in self._courses:
            missing, course = dict(self.counts), [self.counts.total()]
            for visit in visits:
                count = missing[visit[0]] = missing.get(visit[0], 0) - 1
                course.append(course[-1] + (1 if count < 0 else -1))
            self._courses[run] = course
        return self._courses[run][bisect_right(visits, -to_end_s, key=lambda visit: -visit[2])]


def _by_age(pasts: Sequence[_Past], age_s: float, had: _Done) -> Iterator[_Told]:
    for run, (_, duration_s, visits) in enumerate(pasts):
        if duration_s >= age_s:
            yield _Told(had.unlike(run, visits, duration_s - age_s), run, duration_s - age_s)


def _by_steps(pasts: Sequence[_Past], stays: dict[int, list[_Stay]], had: _Done) -> Iterator[_Told]:
    """The time until the last open step ends, and what followed then.

    The step that the fewest runs were in for so long chooses the runs. Few of these had just the same steps open beside
    it. One that had ended there borrows its time from another run, and one that is done here is not waited for.
    """
    lead, *beside = sorted(stays, key=lambda place: sum(pasts[stay.run].weight for stay in stays[place]))
    others = [_Lender(place, stays[place], pasts) for place in beside]
    ended = {*beside, *(had.counts or ())} - {lead}
    last_run, rivals = -1, list[Kept]()
    for turn, (run, left_s, to_end_s, after_s, unlike) in enumerate(stays[lead]):
        visits = pasts[run].visits
        unlike += had.unlike(run, visits, to_end_s)
        for other in others:
            own = other.by_run.get(run)
            unlike += own is None
            left_s = max(left_s, (own or other.lent(turn)).left_s)
        if run != last_run:
            last_run, rivals = run, [visit for visit in visits if visit[0] in ended]
        lead_ends_s = after_s
        for _, took_s, rival_after_s, _, _ in rivals:
            if rival_after_s < after_s and rival_after_s + took_s * 0.999 > lead_ends_s:
                after_s = rival_after_s
        yield _Told(unlike, run, left_s + after_s)


class _Lender:
    """The stays of one step, by their runs, and by turns in proportion to their weights."""

    def __init__(self, place: int, stays: list[_Stay], pasts: Sequence[_Past]) -> None:
        self.by_run = {stay.run: stay for stay in stays}
        self._stays = stays
        self._upto = list(accumulate(pasts[stay.run].weight for stay in stays))
        self._stride = math.sqrt(place + _GOLDEN)  # another for each step: theirs are not long together

    def lent(self, turn: int) -> _Stay:
        return self._stays[bisect_left(self._upto, (turn + 1) * self._stride % 1 * self._upto[-1])]


def _stays(
    open: Open, growth: float, visits: Sequence[tuple[int, Kept]], pasts: Sequence[_Past]
) -> list[_Stay]:
    """Empty where next to nothing is known."""
    if len(visits) < alike_min:
        return []
    for_s, size = max(open.for_s, 0.0), max(open.size, 0)
    tooks_s = [v[1] * (size / v[3]) ** growth if size and v[3] else v[1] for _, v in visits]
    if open.due_s is not None:
        lefts_s = [max(open.due_s, 0.0)] * len(visits)
    elif max(8, 2 * open.at_once) <= open.done <= size and for_s:
        lefts_s = _by_pace(open, [visit for _, visit in visits], tooks_s)
    elif not growth and size > 4 * max(visit[3] for _, visit in visits) > 0:
        return []  # far bigger than any, and nothing says what that costs
    else:
        lefts_s = [took_s - for_s if took_s > for_s or not for_s else -1.0 for took_s in tooks_s]
        if sum(left_s >= 0 for left_s in lefts_s) < alike_min:
            # Nothing tells how long it will go on. Before a wait of days, some seconds more do not matter.
            usual_s = quantiles([(visit[2], pasts[run].weight) for run, visit in visits], [0.1])[0]
            if for_s * 20 > usual_s:
                return []
            lefts_s = [for_s] * len(visits)
    return [
        _Stay(
            run,
            left_s,
            after_s + took_s * 0.999999 * (left_s / (for_s + left_s) if for_s else 1.0),
            after_s,
            abs(size_class(size) - size_class(int(its_size))) if size and its_size else 0,
        )
        for (run, (_, took_s, after_s, its_size, _)), left_s in zip(visits, lefts_s, strict=True)
        if left_s >= 0
    ]


def _by_pace(loop: Open, visits: Sequence[Kept], tooks_s: Sequence[float]) -> list[float]:
    """A loop that is well under way goes on as fast as it has so far, give or take as much as the second halves of
    earlier ones differed from their first. Where halves are unknown, as much as they differed from each other."""
    usual_s = sorted(tooks_s)[len(tooks_s) // 2]
    swings = [
        math.log((took_s - half_s) / half_s)
        if 0 < half_s < took_s
        else 2 * math.log(scaled_s / usual_s)
        if scaled_s and usual_s
        else 0.0
        for (_, took_s, _, _, half_s), scaled_s in zip(visits, tooks_s, strict=True)
    ]
    middle = sorted(swings)[len(swings) // 2]
    items = max(loop.size - loop.done, loop.at_once, 1)  # the last ones take their time, however few they are
    chance = 1 / loop.done + 1 / items  # against 4 / size, for two halves
    steady_s = loop.for_s * items / loop.done
    return [
        steady_s
        * math.exp(min(middle + (swing - middle) * math.sqrt(chance * (visit[3] or loop.size) / 4), 9))
        for visit, swing in zip(visits, swings, strict=True)
    ]
