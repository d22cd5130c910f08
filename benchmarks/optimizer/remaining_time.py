"""Evaluates remaining-time predictions for the cases of an event log, using only cases that ended earlier."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise
from statistics import fmean, median
from typing import Final, NamedTuple

from benchmarks.optimizer.public_data import Case
from node.coordinator.prediction.run_sample import FinishedRun, TimedStepVisit, sample_runs
from node.features.optimizer.estimates.remaining_time import OpenStep, RemainingTime, time_left

DAY_S: Final = 86_400.0
_HISTORY_SHARE: Final = 1 / 3
_BATCHES: Final = 50
_SAMPLES_MAX: Final = 20_000


class Errors(NamedTuple):
    """Prediction errors over the `told` of `asked` sample times that had a prediction.

    The errors are mean absolute differences in days. `ours` is for our median. The two baselines are the median and the
    mean duration minus the case's age, with a floor of 0.
    """

    asked: int
    told: int
    ours: float
    less_median: float
    less_mean: float
    within: float


class _Prediction(NamedTuple):
    left_s: float
    ours: RemainingTime | None
    less_median_s: float
    less_mean_s: float


def errors_of(cases: Sequence[Case], *, daily: bool) -> Errors | None:
    """Return the prediction errors, or None if no prediction was possible.

    The first third of the cases serves only as history. The others are sampled after each event except their last. With
    `daily`, they are sampled instead at every noon (UTC) while they run, like a user who checks on them.
    """
    answers = list(_predictions(cases, daily))
    predicted = [(each, each.ours) for each in answers if each.ours is not None]
    if not predicted:
        return None
    return Errors(
        len(answers),
        len(predicted),
        fmean(abs(ours.median_s - each.left_s) for each, ours in predicted) / DAY_S,
        fmean(abs(each.less_median_s - each.left_s) for each, _ in predicted) / DAY_S,
        fmean(abs(each.less_mean_s - each.left_s) for each, _ in predicted) / DAY_S,
        fmean(ours.low_s <= each.left_s <= ours.high_s for each, ours in predicted),
    )


def _predictions(cases: Sequence[Case], daily: bool) -> Iterator[_Prediction]:
    """Yield the predictions. The history is refreshed 50 times, and in a large log only every nth case is sampled."""
    later = cases[int(len(cases) * _HISTORY_SHARE) :]
    moments = sum(len(_sample_times(case, daily)) for case in later)
    later = later[:: math.ceil(moments / _SAMPLES_MAX) or 1]
    newest_first = [(case[-1][0], _run(case)) for case in sorted(cases, key=lambda case: -case[-1][0])]
    size = math.ceil(len(later) / _BATCHES) or 1
    for first in range(0, len(later), size):
        history = [run for ended_at, run in newest_first if ended_at < later[first][0][0]]
        runs, durations_s = sample_runs(history), [run.duration_s for run in history] or [0.0]
        usuals_s = median(durations_s), fmean(durations_s)
        for case in later[first : first + size]:
            for now in _sample_times(case, daily):
                *before, (since, last) = case[: bisect_right(case, now, key=lambda event: event[0])]
                age_s = now - case[0][0]
                ours = time_left(runs, age_s, [OpenStep(last, now - since)], [name for _, name in before])
                yield _Prediction(
                    case[-1][0] - now, ours, *(max(usual_s - age_s, 0.0) for usual_s in usuals_s)
                )


def _sample_times(case: Case, daily: bool) -> list[float]:
    began, ended = case[0][0], case[-1][0]
    if daily:
        days = range(math.ceil(began / DAY_S - 0.5), math.ceil(ended / DAY_S - 0.5))
        return [(day + 0.5) * DAY_S for day in days]
    return sorted({at for at, _ in case if at < ended})


def _run(case: Case) -> FinishedRun:
    """Convert a case to a run. Each step lasts from one event to the next and is named after the first."""
    began = case[0][0]
    visits = [TimedStepVisit(name, at - began, until - began) for (at, name), (until, _) in pairwise(case)]
    return FinishedRun(case[-1][0] - began, visits)
