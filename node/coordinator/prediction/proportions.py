"""Confidence intervals for an observed proportion."""

from __future__ import annotations

import math
from typing import Final

Z_95: Final = 1.959963984540054
Z_90: Final = 1.6448536269514722
"""The z-scores of the two-sided 95% and 90% intervals of a normal distribution."""


def wilson(count: float, of: float, z: float = Z_95, *, corrected: bool = False) -> tuple[float, float]:
    """Return the Wilson score interval (Newcombe 1998, method 3), or with continuity correction (method 4).

    Canary analysis uses this in `apply`, so with the defaults it must give bit-identical results in every version.
    """
    if of == 0:
        return 0.0, 1.0
    if corrected:
        return wilson(max(count - 0.5, 0), of, z)[0], wilson(min(count + 0.5, of), of, z)[1]
    middle, spread = count + z * z / 2, z * math.sqrt(count * (of - count) / of + z * z / 4)
    whole = of + z * z
    return (middle - spread) / whole if count else 0.0, (middle + spread) / whole if count < of else 1.0
