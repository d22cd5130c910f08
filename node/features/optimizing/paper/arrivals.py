"""More arrivals than were recorded, or fewer, at the same times of day and in the same bursts."""

from __future__ import annotations

import math
import random
import statistics
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import Final

_AT_ONCE: Final = 256


def at_rate(times: Sequence[float], rate: float) -> list[tuple[float, int]]:
    """(when, which of the recorded ones), in order. A copy of some arrivals in a row begins in their midst and goes
    round: it fills the same stretch of time with the same bursts, and is independent of them from moment to moment."""
    chance = random.Random(2)  # noqa: S311
    copies = math.ceil(rate)
    found = []
    for copy in range(copies):
        kept = min(rate - copy, 1.0)
        for first in range(0, len(times), _AT_ONCE):
            some = list(times[first : first + _AT_ONCE])
            which = list(range(first, first + len(some)))
            if copy and len(some) > 1:
                gaps = [later - at for at, later in pairwise(some)]
                turn = len(gaps) * copy // copies
                gaps, which = gaps[turn:] + gaps[:turn], which[turn:] + which[:turn]
                some = list(accumulate(gaps, initial=some[0] + statistics.median(gaps) * copy / copies))
            count = round(kept * (first + len(some))) - round(kept * first)
            found += chance.sample(list(zip(some, which, strict=True)), count)
    return sorted(found)
