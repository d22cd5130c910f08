"""Figures of executions, and the ranges that a replay promises.

Executions that follow each other wait in the same queue, so stretches of time are drawn, and no single executions. A
range also spans what the replay of what happened has missed it by.
"""

from __future__ import annotations

import random
import statistics
from bisect import bisect_right
from collections.abc import Sequence
from itertools import chain
from typing import Final, NamedTuple

from node.features.optimizing.paper.outcome import Figures, Prediction, Range

_STRETCHES: Final = 20
_DRAWS: Final = 100
_MODEL: Final = 0.05
"""Of a difference, as the least that a replay may be wrong by."""


class Ended(NamedTuple):
    """An execution. `which`: of the recorded ones it is, or is a copy of."""

    accepted: float
    duration_s: float
    has_failed: bool
    attempts: int
    which: int


def figures_of(ended: Sequence[Ended]) -> Figures:
    """Of one at least."""
    durations = sorted(each.duration_s for each in ended)
    return Figures(
        _quantile(durations, 0.5),
        *_three(durations),
        statistics.fmean(each.has_failed for each in ended),
        statistics.fmean(each.attempts for each in ended),
    )


def predicted(recorded: Sequence[Ended], replayed: Sequence[Ended], changed: Sequence[Ended]) -> Prediction:
    """The first two are of the same executions. All are in the order of their acceptance."""
    count = min(_STRETCHES, len(replayed) // 2)
    cuts = [replayed[len(replayed) * at // count].accepted for at in range(1, count)]
    if len(set(cuts)) < len(cuts):  # they came in a few bursts
        cuts = sorted(set(cuts) - {replayed[0].accepted})
    before, after = _stretches(replayed, cuts), _stretches(changed, cuts)
    chance, draws = random.Random(3), []  # noqa: S311
    for _ in range(_DRAWS):
        drawn = chance.choices(range(len(before)), k=len(before))
        both = [sorted(chain.from_iterable(map(each.__getitem__, drawn))) for each in (before, after)]
        if all(both):
            draws.append((_three(both[0]), _three(both[1])))
    real, base, new = (
        _three(sorted(each.duration_s for each in ended)) for ended in (recorded, replayed, changed)
    )
    ranges, gains = [], []
    for at in range(3):
        # What the replay has missed is the more likely to be missed again, the less changes.
        missed = real[at] / base[at] if real[at] and base[at] else 1.0
        alike = min(base[at], new[at]) / max(base[at], new[at], 1e-9)
        doubt_s = _MODEL * min(abs(base[at] - new[at]), new[at])
        ranges.append(_range(new[at], [draw[1][at] for draw in draws], missed, alike, doubt_s))
        gained = [draw[0][at] - draw[1][at] for draw in draws]
        gains.append(_range(base[at] - new[at], gained, missed, alike, doubt_s))
    differing = [
        abs(each.duration_s - replayed[each.which].duration_s) > 0.05 * replayed[each.which].duration_s
        for each in changed
    ]
    return Prediction(
        ranges[0], ranges[2], ranges[1], gains[0], gains[2], figures_of(changed), statistics.fmean(differing)
    )


def _range(value: float, draws: list[float], missed: float, alike: float, doubt_s: float) -> Range:
    draws = sorted(draws) or [value]
    ends = [value, _quantile(draws, 0.05), _quantile(draws, 0.95)]
    ends += [each * missed for each in ends]
    return Range(value * missed**alike, min(ends) - doubt_s, max(ends) + doubt_s)


def _stretches(ended: Sequence[Ended], cuts: list[float]) -> list[list[float]]:
    found: list[list[float]] = [[] for _ in range(len(cuts) + 1)]
    for each in ended:
        found[bisect_right(cuts, each.accepted)].append(each.duration_s)
    return [sorted(each) for each in found]


def _three(durations: list[float]) -> tuple[float, float, float]:
    """p95, p99 and the mean."""
    return _quantile(durations, 0.95), _quantile(durations, 0.99), sum(durations) / len(durations)


def _quantile(values: list[float], share: float) -> float:
    """As `quantile_cont` of the tables."""
    at, part = divmod((len(values) - 1) * share, 1)
    return values[int(at)] + part * (values[min(int(at) + 1, len(values) - 1)] - values[int(at)])
