"""How large a share may be, given how many of how many were seen."""

from __future__ import annotations

import math
from typing import Final

Z_95: Final = 1.959963984540054
Z_90: Final = 1.6448536269514722
"""Deviations on both sides of the mean that hold 95 and 90 of 100 of a normal distribution."""


def wilson(count: float, of: float, z: float = Z_95, *, corrected: bool = False) -> tuple[float, float]:
    """The score interval of a proportion (Newcombe 1998, method 3); `corrected` for continuity, method 4.

    Releases are judged by it in `apply`: with the defaults it has to give the same bits in every version.
    """
    if of == 0:
        return 0.0, 1.0
    if corrected:
        return wilson(max(count - 0.5, 0), of, z)[0], wilson(min(count + 0.5, of), of, z)[1]
    middle, spread = count + z * z / 2, z * math.sqrt(count * (of - count) / of + z * z / 4)
    whole = of + z * z
    return (middle - spread) / whole if count else 0.0, (middle + spread) / whole if count < of else 1.0
