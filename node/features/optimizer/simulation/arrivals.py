"""Scales the recorded arrivals up or down, and preserves their times of day and their bursts."""

from __future__ import annotations

import math
import random
import statistics
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import Final

_CHUNK_SIZE: Final = 256


def scale_arrivals(times: Sequence[float], rate: float) -> list[tuple[float, int]]:
    """Return the scaled arrivals as sorted pairs of (time, index of the recorded arrival).

    Each extra copy of a chunk of arrivals is rotated. It covers the same period with the same bursts, but they do not
    coincide with the original ones.
    """
    rng = random.Random(2)  # noqa: S311
    copies = math.ceil(rate)
    found = []
    for copy in range(copies):
        fraction = min(rate - copy, 1.0)
        for first in range(0, len(times), _CHUNK_SIZE):
            chunk = list(times[first : first + _CHUNK_SIZE])
            indexes = list(range(first, first + len(chunk)))
            if copy and len(chunk) > 1:
                gaps = [later - at for at, later in pairwise(chunk)]
                rotation = len(gaps) * copy // copies
                gaps, indexes = gaps[rotation:] + gaps[:rotation], indexes[rotation:] + indexes[:rotation]
                chunk = list(accumulate(gaps, initial=chunk[0] + statistics.median(gaps) * copy / copies))
            count = round(fraction * (first + len(chunk))) - round(fraction * first)
            found += rng.sample(list(zip(chunk, indexes, strict=True)), count)
    return sorted(found)
