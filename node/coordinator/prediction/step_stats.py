"""Estimates the duration and the failure probability of an attempt of a step.

Both come from the step's recent attempts with a similar input size. If there are too few, all of the step's attempts
are used, and then those of its step type.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Literal, NamedTuple

from msgspec import Struct

from node.coordinator.prediction.proportions import Z_90, wilson
from node.coordinator.prediction.quantiles import decay_weights, effective_sample_size, interpolate, quantiles

attempts_min: Final = 20
attempts_max: Final = 500
"""The number of most recent attempts that are used per step, input size class or step type."""
groups_max: Final = 500
"""Maximum number of types, steps and size classes per workflow. Size classes are dropped first, then rare steps."""
HALF_LIFE: Final = 100
"""The number of newer attempts after which an attempt's weight is halved."""
SHARES: Final = (0.0, 0.01, 0.05, 0.1, 0.25, 0.5, 0.75, 0.8, 0.9, 0.95, 0.98, 0.99, 1.0)

Basis = Literal["size", "step", "type"]


class AttemptSample(NamedTuple):
    """An attempt that ended without being stopped. Without a `step`, as from another workflow, only its
    type counts.
    """

    step: str
    type: str
    bytes_in: int | None
    took_s: float
    failed: bool = False


class DurationQuantiles(Struct, frozen=True, array_like=True):
    """The durations of `count` completed attempts. `at_shares_s` has the quantile for each of `SHARES`."""

    basis: Basis
    count: int
    mean_s: float
    at_shares_s: tuple[float, ...]

    def quantile_s(self, share: float) -> float:
        """Return the duration within which this share of future attempts is expected to end."""
        return interpolate(SHARES, self.at_shares_s, share)

    def longer_than(self, open_s: float) -> float:
        """Return the share of attempts that took less time. The sample size caps it: 0.99 needs 99 attempts."""
        return min(interpolate(self.at_shares_s, SHARES, open_s), self.count / (self.count + 1))


class FailureRate(Struct, frozen=True, array_like=True):
    """The failed `share` of `count` attempts, with a 90% confidence interval from `low` to `high`."""

    basis: Basis
    count: int
    share: float
    low: float
    high: float


class AttemptGroupStats(Struct, frozen=True, array_like=True):
    """The statistics of one group of attempts. `times` is None if too few of them completed."""

    times: DurationQuantiles | None
    failure: FailureRate


class StepStatistics(Struct, frozen=True, array_like=True):
    """The statistics of one workflow's steps. `by_size` is keyed by step and then by `size_class`."""

    by_size: dict[str, dict[int, AttemptGroupStats]] = {}
    by_step: dict[str, AttemptGroupStats] = {}
    by_type: dict[str, AttemptGroupStats] = {}

    def times(self, step: str, type: str = "", bytes_in: int | None = None) -> DurationQuantiles | None:
        """Return the most specific durations available, or None if there is too little data."""
        return self._first(step, type, bytes_in, lambda seen: seen.times)

    def failure(self, step: str, type: str = "", bytes_in: int | None = None) -> FailureRate | None:
        """Return the most specific failure rate per attempt, or None if there is too little data."""
        return self._first(step, type, bytes_in, lambda seen: seen.failure)

    def _first[Statistic](
        self,
        step: str,
        type: str,
        bytes_in: int | None,
        select: Callable[[AttemptGroupStats], Statistic | None],
    ) -> Statistic | None:
        of_size = None if bytes_in is None else self.by_size.get(step, {}).get(size_class(bytes_in))
        for stats in (of_size, self.by_step.get(step), self.by_type.get(type)):
            if stats is not None and (found := select(stats)) is not None:
                return found
        return None


def size_class(size: int) -> int:
    """Return the power-of-two bucket of a size."""
    return max(size, 0).bit_length()


def compute_step_statistics(attempts: Iterable[AttemptSample]) -> StepStatistics:
    """Compute the statistics from attempts, which must be given newest first."""
    groups: dict[tuple[Basis, str, int], list[AttemptSample]] = {}
    for attempt in attempts:
        if not 0 <= attempt.took_s < math.inf:
            continue
        keys: list[tuple[Basis, str, int]] = [("type", attempt.type, 0)] if attempt.type else []
        if attempt.step:
            keys.append(("step", attempt.step, 0))
            if attempt.bytes_in is not None:
                keys.append(("size", attempt.step, size_class(attempt.bytes_in)))
        for key in keys:
            if len(group := groups.setdefault(key, [])) < attempts_max:
                group.append(attempt)
    enough = [key for key, group in groups.items() if len(group) >= attempts_min]
    enough.sort(key=lambda key: (("type", "step", "size").index(key[0]), -len(groups[key])))
    steps = StepStatistics()
    for basis, name, size in enough[:groups_max]:
        stats = _group_stats(basis, groups[basis, name, size])
        if basis == "size":
            steps.by_size.setdefault(name, {})[size] = stats
        else:
            (steps.by_step if basis == "step" else steps.by_type)[name] = stats
    return steps


def times_of(took_s: Sequence[float], basis: Basis = "step") -> DurationQuantiles | None:
    """Summarize durations that are given newest first, or return None if there are too few."""
    took_s = took_s[:attempts_max]
    if len(took_s) < attempts_min:
        return None
    weights = decay_weights(len(took_s), HALF_LIFE)
    values = list(zip(took_s, weights, strict=True))
    mean_s = sum(value * weight for value, weight in values) / sum(weights)
    return DurationQuantiles(basis, len(values), mean_s, tuple(quantiles(values, SHARES)))


def _group_stats(basis: Basis, attempts: Sequence[AttemptSample]) -> AttemptGroupStats:
    weights = decay_weights(len(attempts), HALF_LIFE)
    failed = sum(weight for attempt, weight in zip(attempts, weights, strict=True) if attempt.failed)
    share, of = failed / sum(weights), effective_sample_size(weights)
    return AttemptGroupStats(
        times_of([attempt.took_s for attempt in attempts if not attempt.failed], basis),
        FailureRate(basis, len(attempts), share, *wilson(share * of, of, Z_90)),
    )
