"""Samples the timelines of a workflow's past executions, compactly enough for the leader to hold in memory."""

from __future__ import annotations

import math
import struct
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from msgspec import Struct

from node.coordinator.prediction.quantiles import decay_weights

runs_min: Final = 20
runs_read_max: Final = 2000
"""The number of most recent executions from which the sample is drawn."""
runs_max: Final = 400
"""Maximum number of executions in the sample. Long ones and those with rare steps are preferred."""
visits_max: Final = 4000
"""Maximum number of step visits in the sample. A workflow with many steps therefore has fewer executions in it."""
sampled_steps_max: Final = 100
"""Maximum number of distinct steps in the sample. The most time-consuming ones are chosen.

While only other steps are open, the estimate uses the execution's age and its completed steps.
"""
HALF_LIFE: Final = 500
"""The number of newer executions after which an execution's weight is halved."""

_RUN: Final = struct.Struct("<ddH")  # weight, duration, number of visits
_VISIT: Final = struct.Struct("<Hfdff")  # See `PackedVisit`.


class TimedStepVisit(NamedTuple):
    """One step from scheduling to its end, with all attempts and waits. Times count from the execution's acceptance.

    A whole loop is one visit, and its inner steps have none. `size` is a loop's item count, or another step's input
    bytes. `half_s` is when half of a loop's items had ended. Both are 0 if unknown.
    """

    step: str
    began_s: float
    ended_s: float
    size: int = 0
    half_s: float = 0.0


class FinishedRun(NamedTuple):
    """An execution that completed or failed without being stopped."""

    duration_s: float
    visits: Sequence[TimedStepVisit]


PackedVisit = tuple[int, float, float, float, float]
"""A stored visit: (step index, duration, the run's time after it, size, duration of the first half of its items)."""


class RunSample(Struct, frozen=True, array_like=True):
    """A sample of runs, packed into a few objects of at most 100 KB plus the step names.

    The duration of each of `steps` is proportional to its size to the power of its `growth`. `is_cut` means that some
    steps were omitted.
    """

    runs: bytes = b""
    visits: bytes = b""
    steps: tuple[str, ...] = ()
    growth: tuple[float, ...] = ()
    is_cut: bool = False

    def each(self) -> Iterator[tuple[float, float, list[PackedVisit]]]:
        """Yield each run's weight, duration and visits. The visits are ordered by their end."""
        visits = _VISIT.iter_unpack(self.visits)
        for weight, duration_s, count in _RUN.iter_unpack(self.runs):
            yield weight, duration_s, list(islice(visits, count))


def sample_runs(ended: Iterable[FinishedRun]) -> RunSample:
    """Build a sample from ended executions, which must be given newest first."""
    runs = [_normalize(run) for run in islice(ended, runs_read_max) if 0 <= run.duration_s < math.inf]
    if len(runs) < runs_min:
        return RunSample()
    by_step: dict[str, list[TimedStepVisit]] = {}
    for run in runs:
        for visit in run.visits:
            by_step.setdefault(visit.step, []).append(visit)
    steps = sorted(by_step, key=lambda step: -sum(v.ended_s - v.began_s for v in by_step[step]))
    places = {step: place for place, step in enumerate(steps[:sampled_steps_max])}
    of_run_max = visits_max // runs_min
    runs = [
        FinishedRun(run.duration_s, [visit for visit in run.visits if visit.step in places][-of_run_max:])
        for run in runs
    ]
    rows, visits = [], []
    for run, weight in _sample(runs):
        rows.append(_RUN.pack(weight, run.duration_s, len(run.visits)))
        visits += [
            _VISIT.pack(
                places[step], ended_s - began_s, run.duration_s - ended_s, size, max(half_s - began_s, 0.0)
            )
            for step, began_s, ended_s, size, half_s in run.visits
        ]
    growth = tuple(_growth(by_step[step]) for step in places)
    return RunSample(b"".join(rows), b"".join(visits), tuple(places), growth, len(steps) > len(places))


def _normalize(run: FinishedRun) -> FinishedRun:
    """Sort the visits by their end, and clamp them to the run's duration, since the clocks of leaders may differ."""
    visits = []
    for step, began_s, ended_s, size, half_s in run.visits:
        if math.isfinite(began_s + ended_s + half_s):
            end_s = min(max(ended_s, 0.0), run.duration_s)
            visits.append(TimedStepVisit(step, min(max(began_s, 0.0), end_s), end_s, max(size, 0), half_s))
    return FinishedRun(run.duration_s, sorted(visits, key=lambda visit: visit.ended_s))


def _growth(visits: Sequence[TimedStepVisit]) -> float:
    """Return the log-log slope of duration over size, or 0 unless it exceeds three standard errors."""
    points = [
        (math.log(visit.size), math.log(visit.ended_s - visit.began_s))
        for visit in visits
        if visit.size and visit.ended_s > visit.began_s
    ]
    if len(points) < runs_min:
        return 0.0
    mean_x, mean_y = (sum(values) / len(points) for values in zip(*points, strict=True))
    spread = sum((x - mean_x) ** 2 for x, _ in points)
    if spread < 0.01 * len(points):  # Sizes within 10% of each other say nothing about other sizes.
        return 0.0
    slope = sum((x - mean_x) * (y - mean_y) for x, y in points) / spread
    rest = sum((y - mean_y - slope * (x - mean_x)) ** 2 for x, y in points)
    return min(slope, 2.0) if slope > 3 * math.sqrt(rest / (len(points) - 2) / spread) else 0.0


def _sample(runs: Sequence[FinishedRun]) -> list[tuple[FinishedRun, float]]:
    """Choose runs, favouring long and rare ones, and weight each to compensate for those that are omitted.

    An execution that is observed while running is usually a long one. If 2% wait days for a person, they are nearly all
    that users see running, yet a uniform sample would hold only eight of them.
    """
    weights = decay_weights(len(runs), HALF_LIFE)
    taken = Counter(visit.step for run in runs for visit in run.visits)
    rarities = [max((1 / taken[visit.step] for visit in run.visits), default=0.0) for run in runs]
    mean_s = sum(run.duration_s for run in runs) / len(runs) or 1.0
    mean_rarity = sum(rarities) / len(runs) or 1.0
    claims = [
        weight * (1 + run.duration_s / mean_s + rarity / mean_rarity / 2)
        for run, weight, rarity in zip(runs, weights, rarities, strict=True)
    ]
    order = sorted(range(len(runs)), key=lambda at: runs[at].duration_s)
    count = min(runs_max, len(runs))
    while True:
        chances, sample, due = _inclusion_probabilities(claims, count), [], 0.5
        for at in order:  # Systematic sampling by duration has less variance than random draws.
            due += chances[at]
            if due >= 1:
                due -= 1
                sample.append((runs[at], weights[at] / chances[at]))
        visits = sum(len(run.visits) for run, _ in sample)
        if visits <= visits_max:
            return sample
        count = count * visits_max // visits


def _inclusion_probabilities(claims: Sequence[float], count: int) -> list[float]:
    """Return probabilities that are proportional to the claims, are capped at 1, and sum to `count`."""
    whole, left = sum(claims), count
    for claim in sorted(claims, reverse=True):
        if claim * left < whole:
            return [min(each * left / whole, 1.0) for each in claims]
        whole, left = whole - claim, left - 1
    return [1.0] * len(claims)
