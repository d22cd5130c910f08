"""Formulas for the retransmit limit, the exchange interval and the rejoin probability."""

from __future__ import annotations

import math


def retransmit_limit(mult: int, members: int, floor: int) -> int:
    """Return λ · ⌈log10(n + 1)⌉, but at least `floor` (SWIM, section 4.1, in memberlist's form)."""
    return max(floor, mult * math.ceil(math.log10(members + 1)))


def exchange_interval_s(period_s: float, members: int, large_from: int) -> float:
    """Return `period_s`, times ⌈log2 n - log2 large_from⌉ + 1 above `large_from` members (as in memberlist)."""
    if members <= large_from:
        return period_s
    return period_s * (math.ceil(math.log2(members) - math.log2(large_from)) + 1)


def rejoin_chance(*, lost: int, live: int) -> float:
    """Return the probability that a member makes a rejoin attempt in this period.

    The whole cluster then makes about `lost` attempts. The smaller side of a partition always tries, while one dead
    member among 10,000 is contacted about once per period.
    """
    if lost == 0:
        return 0.0
    return min(1.0, lost / max(1, live))
