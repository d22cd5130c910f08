"""The courses that executions of a workflow took: a sample that is small enough for the leader to hold."""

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
"""The last so many executions tell how long one of that workflow will take."""
runs_max: Final = 400
"""Of these, so many are kept: the long ones and those that took rare steps rather than others."""
visits_max: Final = 4000
"""Steps of all executions that are kept. Of a workflow with many steps, fewer executions are."""
sampled_steps_max: Final = 100
"""Steps of a workflow whose course is kept: those that take the most time. While only others are open, the age of an
execution and what it has done tell its end."""
HALF_LIFE: Final = 500
"""An execution counts half as much as the one that is so many newer."""

_RUN: Final = struct.Struct("<ddH")  # weight, duration, and how many of the following visits are its
_VISIT: Final = struct.Struct("<Hfdff")  # see Kept


class TimedStepVisit(NamedTuple):
    """A step from its turn to its end, with all its attempts and waits, in seconds since the execution was accepted.

    A loop is one visit, and the steps in it are none. `size`: the items of a loop, or the bytes given to another step;
    0 if unknown. `half_s`: when half of a loop's items had ended; 0 if unknown.
    """

    step: str
    began_s: float
    ended_s: float
    size: int = 0
    half_s: float = 0.0


class FinishedRun(NamedTuple):
    """An execution that has ended by itself, well or not."""

    duration_s: float
    visits: Sequence[TimedStepVisit]


PackedVisit = tuple[int, float, float, float, float]
"""A visit: the place of its step, how long it took, how long the run went on after it, its size, and how long the first
half of its items took."""


class RunSample(Struct, frozen=True, array_like=True):
    """Packed, so that it is a few objects and at most 100 KB beside the names. `growth`: each of `steps` takes its size
    to this power as long. `is_cut`: more steps were seen than these."""

    runs: bytes = b""
    visits: bytes = b""
    steps: tuple[str, ...] = ()
    growth: tuple[float, ...] = ()
    is_cut: bool = False

    def each(self) -> Iterator[tuple[float, float, list[PackedVisit]]]:
        """Of each run: its weight, its duration, and its visits in the order of their ends."""
        visits = _VISIT.iter_unpack(self.visits)
        for weight, duration_s, count in _RUN.iter_unpack(self.runs):
            yield weight, duration_s, list(islice(visits, count))


def sample_runs(ended: Iterable[FinishedRun]) -> RunSample:
    """The newest first."""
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
    """Its visits in the order of their ends, and within its own time: the clocks of two leaders may differ."""
    visits = []
    for step, began_s, ended_s, size, half_s in run.visits:
        if math.isfinite(began_s + ended_s + half_s):
            end_s = min(max(ended_s, 0.0), run.duration_s)
            visits.append(TimedStepVisit(step, min(max(began_s, 0.0), end_s), end_s, max(size, 0), half_s))
    return FinishedRun(run.duration_s, sorted(visits, key=lambda visit: visit.ended_s))


def _growth(visits: Sequence[TimedStepVisit]) -> float:
    """The slope of the logarithm of time over that of size; 0 unless it is three times its standard error."""
    points = [
        (math.log(visit.size), math.log(visit.ended_s - visit.began_s))
        for visit in visits
        if visit.size and visit.ended_s > visit.began_s
    ]
    if len(points) < runs_min:
        return 0.0
    mean_x, mean_y = (sum(values) / len(points) for values in zip(*points, strict=True))
    spread = sum((x - mean_x) ** 2 for x, _ in points)
    if spread < 0.01 * len(points):  # sizes within a tenth of each other tell nothing of others
        return 0.0
    slope = sum((x - mean_x) * (y - mean_y) for x, y in points) / spread
    rest = sum((y - mean_y - slope * (x - mean_x)) ** 2 for x, y in points)
    return min(slope, 2.0) if slope > 3 * math.sqrt(rest / (len(points) - 2) / spread) else 0.0


def _sample(runs: Sequence[FinishedRun]) -> list[tuple[FinishedRun, float]]:
    """Each with a weight that makes up for those that are left out.

    Whoever looks at an execution under way mostly meets a long one: if 2 of 100 wait for a person for days, these are
    nearly all that can be seen, and a plain sample would have eight of them.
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
        for at in order:  # at even steps through all durations, which leaves less to chance than drawing
            due += chances[at]
            if due >= 1:
                due -= 1
                sample.append((runs[at], weights[at] / chances[at]))
        visits = sum(len(run.visits) for run, _ in sample)
        if visits <= visits_max:
            return sample
        count = count * visits_max // visits


def _inclusion_probabilities(claims: Sequence[float], count: int) -> list[float]:
    """In proportion to the claims, but at most 1, and `count` together."""
    whole, left = sum(claims), count
    for claim in sorted(claims, reverse=True):
        if claim * left < whole:
            return [min(each * left / whole, 1.0) for each in claims]
        whole, left = whole - claim, left - 1
    return [1.0] * len(claims)
