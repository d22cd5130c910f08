"""Splits a period into buckets, and samples them when reading all would take too long."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from node.features.analytics.schema import DAY_S

buckets_max: Final = 125
"""The most buckets in a time series. This fits a month of six-hour buckets."""
_WIDTHS_S: Final = (60, 300, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200, DAY_S)


def split_into_buckets(since: float, until: float) -> tuple[int, int, int]:
    """Return (start, width, count) of at most `buckets_max` equal buckets that cover the period.

    The buckets start at round times.
    """
    days = math.floor((until - since) / DAY_S / (buckets_max - 2)) + 1
    for width_s in (*_WIDTHS_S, days * DAY_S):
        first = math.floor(since / width_s)
        count = max(math.ceil(until / width_s) - first, 1)
        if count <= buckets_max:
            break
    return first * width_s, width_s, count


def sample_by_size(sizes: Sequence[float], count: int) -> dict[int, float]:
    """Select about `count` evenly spread indexes, and return the sampling weight of each.

    The probability of selection is proportional to size. An unusually large item is always selected, with weight 1.
    Items of size 0 are never selected.
    """
    rest = {at: size for at, size in enumerate(sizes) if size > 0}
    weights: dict[int, float] = {}
    while rest:
        stride = sum(rest.values()) / max(count - len(weights), 1)
        certain = [at for at, size in rest.items() if size >= stride]
        if not certain:
            break
        for at in certain:
            weights[at] = 1.0
            del rest[at]
    passed = 0.0
    for at, size in rest.items():
        if math.floor((passed + size) / stride + 0.5) > math.floor(passed / stride + 0.5):
            weights[at] = stride / size
        passed += size
    return dict(sorted(weights.items()))
