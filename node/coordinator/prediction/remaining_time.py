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
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec import Struct

from node.coordinator.prediction.loop_pace import PastLoop, items_needed_for_pace, remaining_by_pace
from node.coordinator.prediction.quantiles import effective_sample_size, quantiles
from node.coordinator.prediction.run_sample import PackedVisit, RunSample, runs_min
from node.coordinator.prediction.step_stats import size_class

similar_runs_min: Final = 9
"""Executions that stood at the same place. Of fewer, not even the shortest and the longest hold 80 of 100."""
open_steps_max: Final = 16
"""Open steps of an execution that tell its end: those that take the most time."""
_SHARES: Final = (0.1, 0.5, 0.9)
_WITHIN: Final = 0.999999  # of a visit: its time is kept with seven digits, and the one before has ended
_GOLDEN: Final = (math.sqrt(5) - 1) / 2  # its multiples spread evenly between 0 and 1


class OpenStep(NamedTuple):
    """A step, as in `Visit`, that has had its turn `for_s` ago. Of a loop: `done` items have ended, and it runs
    `at_once` at a time. `due_s`: it is known to end in so many seconds, as a timer is."""

    step: str
    for_s: float
    size: int = 0
    done: int | None = None
    at_once: int = 1
    due_s: float | None = None


class RemainingTime(NamedTuple):
    """Seconds from now: 10 of 100 end before `low_s`, 50 before `median_s`, and 10 after `high_s`. It is told by
    so many `runs`."""

    low_s: float
    median_s: float
    high_s: float
    runs: int


class _PastRun(Struct, gc=False):
    weight: float
    duration_s: float
    visits: list[PackedVisit]


class _PastVisit(Struct, gc=False):
    """An earlier visit of an open step. `left_s`: what it says is left of the open one. `to_end_s`: what its run had
    left at the like moment, and `after_s` at its end. `apart`: classes between the two sizes."""

    run: int
    left_s: float
    to_end_s: float
    after_s: float
    apart: int


class _Estimate(Struct, gc=False):
    """What one moment of an earlier run says is left. `unlike`: in how many things it differs."""

    unlike: int
    run: int
    left_s: float


def time_left(
    runs: RunSample, age_s: float, open: Sequence[OpenStep] = (), done: Sequence[str] | None = None
) -> RemainingTime | None:
    """`age_s`: since it was accepted. `done`: the steps that have ended, each as often as it has; None if unknown.

    None where next to nothing is known: of too few executions, in a step that hardly any took, and later than nearly
    all were.
    """
    places = {step: place for place, step in enumerate(runs.steps)}
    if not runs.is_cut and any(each.step not in places for each in open):
        return None
    pasts = [_PastRun(*run) for run in runs.each()]
    completed = _CompletedSteps(
        None if done is None else Counter(places[step] for step in done if step in places)
    )
    known = sorted((each for each in open if each.step in places), key=lambda each: places[each.step])
    if not known:
        return _from_nearest(pasts, list(_by_age(pasts, max(age_s, 0.0), completed)))
    visits: dict[int, list[tuple[int, PackedVisit]]] = {
        places[each.step]: [] for each in known[:open_steps_max]
    }
    for run, past in enumerate(pasts):
        for visit in past.visits:
            if visit[0] in visits:
                visits[visit[0]].append((run, visit))
    stays = {
        (place := places[each.step]): _comparable_visits(each, runs.growth[place], visits[place], pasts)
        for each in known[:open_steps_max]
    }
    return _from_nearest(pasts, list(_by_steps(pasts, stays, completed))) if all(stays.values()) else None


def _from_nearest(pasts: Sequence[_PastRun], estimates: list[_Estimate]) -> RemainingTime | None:
    """Of those that differ in nothing; while these are few, also of those that differ in one thing, and so on."""
    values: list[tuple[float, float]] = []
    weights: dict[int, float] = {}
    unlike = attrgetter("unlike")
    for _, equally_unlike in groupby(sorted(estimates, key=unlike), key=unlike):
        for each in equally_unlike:
            weights[each.run] = pasts[each.run].weight
            values.append((each.left_s, weights[each.run]))
        if effective_sample_size(list(weights.values())) >= runs_min:
            break
    if len(weights) < similar_runs_min:
        return None
    low_s, median_s, high_s = quantiles(values, _SHARES)
    return RemainingTime(low_s, median_s, high_s, len(weights))


class _CompletedSteps:
    """What the execution has done, by the places of its steps, to be held against moments of earlier runs."""

    def __init__(self, counts: Counter[int] | None) -> None:
        self.counts = None if counts is None else dict(counts)
        self._total = 0 if counts is None else counts.total()
        self._courses: dict[int, list[int]] = {}

    def distance(self, run: int, visits: Sequence[PackedVisit], to_end_s: float) -> int:
        """Visits that one had ended and the other had not, when that run had so much left."""
        if self.counts is None:
            return 0
        if run not in self._courses:
            missing, course = self.counts.copy(), [self._total]
            for visit in visits:
                count = missing[visit[0]] = missing.get(visit[0], 0) - 1
                course.append(course[-1] + (1 if count < 0 else -1))
            self._courses[run] = course
        return self._courses[run][bisect_right(visits, -to_end_s, key=lambda visit: -visit[2])]


def _by_age(pasts: Sequence[_PastRun], age_s: float, completed: _CompletedSteps) -> Iterator[_Estimate]:
    for run, past in enumerate(pasts):
        if (left_s := past.duration_s - age_s) >= 0:
            yield _Estimate(completed.distance(run, past.visits, left_s), run, left_s)


def _by_steps(
    pasts: Sequence[_PastRun], stays: dict[int, list[_PastVisit]], completed: _CompletedSteps
) -> Iterator[_Estimate]:
    """The time until the last open step ends, and what followed then.

    The step that the fewest runs were in for so long chooses the runs. Few of these had just the same steps open beside
    it. One that had ended there borrows its time from another run, and one that is done here is not waited for.
    """
    lead, *beside = sorted(stays, key=lambda place: sum(pasts[stay.run].weight for stay in stays[place]))
    others = [_VisitSampler(place, stays[place], pasts) for place in beside]
    ended = {*beside, *(completed.counts or ())} - {lead}
    last_run, rivals = -1, list[PackedVisit]()
    for turn, stay in enumerate(stays[lead]):
        run, left_s, after_s, visits = stay.run, stay.left_s, stay.after_s, pasts[stay.run].visits
        unlike = stay.apart + completed.distance(run, visits, stay.to_end_s)
        for other in others:
            own = other.by_run.get(run)
            unlike += own is None
            left_s = max(left_s, (own or other.sample(turn)).left_s)
        if run != last_run:
            last_run, rivals = run, [visit for visit in visits if visit[0] in ended]
        for _, took_s, rival_after_s, _, _ in rivals:
            if rival_after_s < after_s and rival_after_s + took_s * 0.999 > stay.after_s:  # it ran beside it
                after_s = rival_after_s
        yield _Estimate(unlike, run, left_s + after_s)


class _VisitSampler:
    """The stays of one step, by their runs, and by turns in proportion to their weights."""

    def __init__(self, place: int, stays: list[_PastVisit], pasts: Sequence[_PastRun]) -> None:
        self.by_run = {stay.run: stay for stay in stays}
        self._stays = stays
        self._upto = list(accumulate(pasts[stay.run].weight for stay in stays))
        self._stride = math.sqrt(place + _GOLDEN)  # another for each step: theirs are not long together

    def sample(self, turn: int) -> _PastVisit:
        return self._stays[bisect_left(self._upto, (turn + 1) * self._stride % 1 * self._upto[-1])]


def _comparable_visits(
    open: OpenStep, growth: float, visits: Sequence[tuple[int, PackedVisit]], pasts: Sequence[_PastRun]
) -> list[_PastVisit]:
    """Empty where next to nothing is known."""
    if len(visits) < similar_runs_min:
        return []
    open = open._replace(for_s=max(open.for_s, 0.0), size=max(open.size, 0))
    for_s, size, packed_visits = open.for_s, open.size, [visit for _, visit in visits]
    lefts_s = _remaining_times_s(open, growth, packed_visits)
    if not lefts_s:
        return []
    if len(lefts_s) - lefts_s.count(None) < similar_runs_min:
        # Nothing tells how long it will go on. Before a wait of days, some seconds more do not matter.
        if for_s * 20 > quantiles([(visit[2], pasts[run].weight) for run, visit in visits], [0.1])[0]:
            return []
        lefts_s = [for_s] * len(visits)
    return [
        _PastVisit(
            run,
            left_s,
            after_s + took_s * _WITHIN * (left_s / (for_s + left_s) if for_s else 1.0),
            after_s,
            abs(size_class(size) - size_class(int(its_size))) if size and its_size else 0,
        )
        for (run, (_, took_s, after_s, its_size, _)), left_s in zip(visits, lefts_s, strict=True)
        if left_s is not None
    ]


def _remaining_times_s(
    open: OpenStep, growth: float, visits: Sequence[PackedVisit]
) -> Sequence[float | None]:
    """What each visit says is left of the open step; None of one that was over sooner. Empty: none is like it."""
    _, for_s, size, done, at_once, due_s = open
    if due_s is not None:
        return [max(due_s, 0.0)] * len(visits)
    scaled_s = [
        took_s * (size / its) ** growth if size and its else took_s for _, took_s, _, its, _ in visits
    ]
    if done is not None and items_needed_for_pace(at_once) <= done <= size and for_s:
        earlier = [
            PastLoop(its or size, took_s, half_s, s)
            for (_, took_s, _, its, half_s), s in zip(visits, scaled_s, strict=True)
        ]
        return remaining_by_pace(earlier, for_s=for_s, items=size, done=done, at_once=at_once)
    if not growth and size > 4 * max(visit[3] for visit in visits) > 0:
        return []  # far bigger than any, and nothing says what that costs
    # A loop that has no pace yet is like those that had none at its age.
    part = (
        min((items_needed_for_pace(at_once) + at_once / 2) / size, 1.0) if done is not None and size else 1.0
    )
    return [took_s - for_s if took_s * part > for_s or not for_s else None for took_s in scaled_s]
