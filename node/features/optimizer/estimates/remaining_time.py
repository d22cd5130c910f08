"""Estimates a running execution's remaining time from what past executions had left at the same point.

The point is defined by the open steps, how long they have been open, and the completed steps. The workflow graph is not
needed, because the past times already include later branches, joins and repeated steps.

A past visit of a step counts only if it lasted longer than the current one has so far. This keeps the interval valid no
matter when it is requested.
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

from node.coordinator.prediction.quantiles import effective_sample_size, quantiles
from node.coordinator.prediction.run_sample import PackedVisit, RunSample, runs_min
from node.coordinator.prediction.step_stats import size_class
from node.features.optimizer.estimates.loop_pace import PastLoop, items_needed_for_pace, remaining_by_pace

similar_runs_min: Final = 9
"""Minimum number of comparable executions. With fewer, even their full range is not an 80% interval."""
open_steps_max: Final = 16
"""Maximum number of open steps that an estimate uses. The most time-consuming ones are chosen."""
_SHARES: Final = (0.1, 0.5, 0.9)
# Keeps a time strictly inside its visit, whose duration is stored with only seven digits.
_WITHIN: Final = 0.999999
_GOLDEN: Final = (math.sqrt(5) - 1) / 2  # Its multiples modulo 1 are spread evenly.


class OpenStep(NamedTuple):
    """A step that was scheduled `for_s` ago and has not ended. See `TimedStepVisit`.

    A loop has finished `done` items, and runs `at_once` at a time. `due_s` is the remaining time if that is known, as
    for a timer.
    """

    step: str
    for_s: float
    size: int = 0
    done: int | None = None
    at_once: int = 1
    due_s: float | None = None


class RemainingTime(NamedTuple):
    """The 10th, 50th and 90th percentile of the remaining seconds, based on `runs` past executions."""

    low_s: float
    median_s: float
    high_s: float
    runs: int


class _PastRun(Struct, gc=False):
    weight: float
    duration_s: float
    visits: list[PackedVisit]


class _PastVisit(Struct, gc=False):
    """A past visit of a step that is open now.

    `left_s` is its prediction for the rest of the open step. `to_end_s` is the time that its run had left at the
    corresponding point, and `after_s` the time left when the visit ended. `apart` is the difference in size classes.
    """

    run: int
    left_s: float
    to_end_s: float
    after_s: float
    apart: int


class _Estimate(Struct, gc=False):
    """The remaining time that one point of a past run predicts. `unlike` counts its differences from the present."""

    unlike: int
    run: int
    left_s: float


def time_left(
    runs: RunSample, age_s: float, open: Sequence[OpenStep] = (), done: Sequence[str] | None = None
) -> RemainingTime | None:
    """Estimate the remaining time of an execution that was accepted `age_s` ago.

    `done` lists the completed steps, once per completion, or is None if unknown. Returns None if there are too few past
    executions, if hardly any ran an open step, or if this one has outlasted nearly all of them.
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
    """Compute the percentiles from the most similar runs, adding less similar ones until there are enough."""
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
    """The execution's completed steps, counted by step index, for comparison with past runs."""

    def __init__(self, counts: Counter[int] | None) -> None:
        self.counts = None if counts is None else dict(counts)
        self._total = 0 if counts is None else counts.total()
        self._courses: dict[int, list[int]] = {}

    def distance(self, run: int, visits: Sequence[PackedVisit], to_end_s: float) -> int:
        """Count the visits that only one of the two had completed, when the past run had `to_end_s` left."""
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
    """Yield estimates: the time until the last open step ends, plus the time that the past run needed after that.

    The open step with the fewest comparable visits selects the runs. Few of those had exactly the same other steps
    open. A step that had already ended in the past run borrows its time from another run, and a step that is complete
    now is not waited for.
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
            # The two ran concurrently.
            if rival_after_s < after_s and rival_after_s + took_s * 0.999 > stay.after_s:
                after_s = rival_after_s
        yield _Estimate(unlike, run, left_s + after_s)


class _VisitSampler:
    """The past visits of one step, for lookup by run and for deterministic weighted sampling."""

    def __init__(self, place: int, stays: list[_PastVisit], pasts: Sequence[_PastRun]) -> None:
        self.by_run = {stay.run: stay for stay in stays}
        self._stays = stays
        self._upto = list(accumulate(pasts[stay.run].weight for stay in stays))
        self._stride = math.sqrt(place + _GOLDEN)  # Differs per step, so that their samples are uncorrelated.

    def sample(self, turn: int) -> _PastVisit:
        return self._stays[bisect_left(self._upto, (turn + 1) * self._stride % 1 * self._upto[-1])]


def _comparable_visits(
    open: OpenStep, growth: float, visits: Sequence[tuple[int, PackedVisit]], pasts: Sequence[_PastRun]
) -> list[_PastVisit]:
    """Return the past visits that predict the open step, or none if there is too little data."""
    if len(visits) < similar_runs_min:
        return []
    open = open._replace(for_s=max(open.for_s, 0.0), size=max(open.size, 0))
    for_s, size, packed_visits = open.for_s, open.size, [visit for _, visit in visits]
    lefts_s = _remaining_times_s(open, growth, packed_visits)
    if not lefts_s:
        return []
    if len(lefts_s) - lefts_s.count(None) < similar_runs_min:
        # The step's remaining time is unknown. Guess only if it is negligible, like seconds before a wait of days.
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
    """Return the open step's remaining time according to each visit, with None for those that ended sooner.

    The result is empty if no visit is comparable.
    """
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
        return []  # Far larger than any past size, with no known growth rate.
    # A loop without a measurable pace is compared with those that had none at the same age.
    part = (
        min((items_needed_for_pace(at_once) + at_once / 2) / size, 1.0) if done is not None and size else 1.0
    )
    return [took_s - for_s if took_s * part > for_s or not for_s else None for took_s in scaled_s]
