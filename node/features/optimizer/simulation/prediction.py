"""Computes execution statistics, and the prediction ranges of a simulation.

Consecutive executions wait in the same queue, so the bootstrap resamples blocks of time, not single executions. Each
range also covers the error of the baseline replay.
"""

from __future__ import annotations

import random
import statistics
from bisect import bisect_right
from collections.abc import Sequence
from itertools import chain
from typing import Final, NamedTuple

from node.features.optimizer.simulation.messages import (
    PredictionRange,
    SimulationPrediction,
    SimulationStatistics,
)

_BLOCKS: Final = 20
_RESAMPLES: Final = 100
_MODEL_ERROR: Final = 0.05
"""The minimum error of a simulation, as a fraction of the predicted difference."""


class ExecutionSample(NamedTuple):
    """A finished execution. `record_index` identifies the recorded execution that it is, or is a copy of."""

    accepted: float
    duration_s: float
    has_failed: bool
    attempts: int
    record_index: int


def compute_statistics(ended: Sequence[ExecutionSample]) -> SimulationStatistics:
    """Return the statistics of one or more executions."""
    durations = sorted(each.duration_s for each in ended)
    return SimulationStatistics(
        _quantile(durations, 0.5),
        *_p95_p99_mean(durations),
        statistics.fmean(each.has_failed for each in ended),
        statistics.fmean(each.attempts for each in ended),
    )


def predict(
    recorded: Sequence[ExecutionSample],
    replayed: Sequence[ExecutionSample],
    changed: Sequence[ExecutionSample],
) -> SimulationPrediction:
    """Return the prediction from the recording, its baseline replay, and the changed replay.

    `recorded` and `replayed` hold the same executions. All three are sorted by accepted time.
    """
    count = min(_BLOCKS, len(replayed) // 2)
    cuts = [replayed[len(replayed) * at // count].accepted for at in range(1, count)]
    if len(set(cuts)) < len(cuts):  # The executions arrived in a few bursts.
        cuts = sorted(set(cuts) - {replayed[0].accepted})
    before, after = _split_into_blocks(replayed, cuts), _split_into_blocks(changed, cuts)
    rng, draws = random.Random(3), []  # noqa: S311
    for _ in range(_RESAMPLES):
        drawn = rng.choices(range(len(before)), k=len(before))
        both = [sorted(chain.from_iterable(map(each.__getitem__, drawn))) for each in (before, after)]
        if all(both):
            draws.append((_p95_p99_mean(both[0]), _p95_p99_mean(both[1])))
    real, base, new = (
        _p95_p99_mean(sorted(each.duration_s for each in ended)) for ended in (recorded, replayed, changed)
    )
    ranges, gains = [], []
    for at in range(3):
        # The smaller the change, the more likely it is that the baseline's error repeats.
        correction = real[at] / base[at] if real[at] and base[at] else 1.0
        similarity = min(base[at], new[at]) / max(base[at], new[at], 1e-9)
        margin_s = _MODEL_ERROR * min(abs(base[at] - new[at]), new[at])
        ranges.append(_range(new[at], [draw[1][at] for draw in draws], correction, similarity, margin_s))
        gained = [draw[0][at] - draw[1][at] for draw in draws]
        gains.append(_range(base[at] - new[at], gained, correction, similarity, margin_s))
    differing = [
        abs(each.duration_s - replayed[each.record_index].duration_s)
        > 0.05 * replayed[each.record_index].duration_s
        for each in changed
    ]
    return SimulationPrediction(
        ranges[0],
        ranges[2],
        ranges[1],
        gains[0],
        gains[2],
        compute_statistics(changed),
        statistics.fmean(differing),
    )


def _range(
    value: float, draws: list[float], correction: float, similarity: float, margin_s: float
) -> PredictionRange:
    draws = sorted(draws) or [value]
    ends = [value, _quantile(draws, 0.05), _quantile(draws, 0.95)]
    ends += [each * correction for each in ends]
    return PredictionRange(value * correction**similarity, min(ends) - margin_s, max(ends) + margin_s)


def _split_into_blocks(ended: Sequence[ExecutionSample], cuts: list[float]) -> list[list[float]]:
    found: list[list[float]] = [[] for _ in range(len(cuts) + 1)]
    for each in ended:
        found[bisect_right(cuts, each.accepted)].append(each.duration_s)
    return [sorted(each) for each in found]


def _p95_p99_mean(durations: list[float]) -> tuple[float, float, float]:
    return _quantile(durations, 0.95), _quantile(durations, 0.99), sum(durations) / len(durations)


def _quantile(values: list[float], share: float) -> float:
    """Return an interpolated quantile of sorted values, like DuckDB's `quantile_cont`."""
    at, part = divmod((len(values) - 1) * share, 1)
    return values[int(at)] + part * (values[min(int(at) + 1, len(values) - 1)] - values[int(at)])
