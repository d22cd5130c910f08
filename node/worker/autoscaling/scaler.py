"""How many there should be: runners of a node, workers of a cluster. Pure: load and time are arguments.

Load is counted in runners that are always busy: at 3.2 three would have no pause and more would wait. A number is left
as it is within a wide band around the load that it is made for, so that a load that wavers moves nothing:

    busy       0 ─────── 0.5 ─────────── 0.7 ─────────── 0.9 ───────►
               too many: │               ▲               │ too few
               one fewer would be        what a new number aims at
               no busier than this

Too few is acted upon when it has lasted `grow_after_s`, too many when it has lasted `shrink_after_s`; each change
begins both times anew, so that it can show before the next one. The least load of that time decides how far it grows,
the highest how far it shrinks.

What follows, and tests/property/scaling holds: between `least` and `most` always; a load whose highest value is below
9/7 of its lowest one moves the number once at the most, however it wavers; a steady load ends in a number that fits.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

GROW_UTILIZATION: Final = 0.9
"""Busier than this they are too few: what comes at random waits long already."""
TARGET_UTILIZATION: Final = 0.7
"""As busy as they are after a change."""
SHRINK_UTILIZATION: Final = 0.5
"""Where one fewer would be no busier than this, they are too many."""


@dataclass(frozen=True, slots=True)
class ScalingCapacity:
    """What a number of them can do: `each` as many runners, beside `base` that are there anyway."""

    each: float = 1.0
    base: float = 0.0

    def of(self, number: int) -> float:
        """Runners in all."""
        return self.base + self.each * number

    def number_for(self, load: float, busy: float = TARGET_UTILIZATION) -> int:
        """The least number with which all are no busier than this."""
        return max(math.ceil((load / busy - self.base) / self.each - 1e-9), 1 if load > 0 >= self.base else 0)


ONE_EACH: Final = ScalingCapacity()


@dataclass(frozen=True, slots=True, kw_only=True)
class ScalingLimits:
    """What the number may be, and how long a reason for another one must last."""

    least: int
    most: int
    grow_after_s: float
    shrink_after_s: float

    def __post_init__(self) -> None:
        if not 0 <= self.least <= self.most:
            raise ValueError(f"the least is {self.least} and the most {self.most}: that leaves no number")


class Scaler:
    """Decides on one number, from one look at the load to the next. Owner of that number."""

    def __init__(self, bounds: ScalingLimits, number: int) -> None:
        """`number`: how many there are."""
        self.bounds = bounds
        self.number = min(max(number, bounds.least), bounds.most)
        self._few_since: float | None = None
        self._many_since: float | None = None
        self._load_least = math.inf  # since there are too few
        self._load_most = 0.0  # since there are too many

    def update(self, now: float, load: float | None, capacity: ScalingCapacity = ONE_EACH) -> int:
        """How many there should be from now on. None: the load is not known, and what lasted so far counts no more."""
        bounds, number = self.bounds, self.number
        if load is None:
            self._few_since = self._many_since = None
            return number
        if load > GROW_UTILIZATION * capacity.of(number) and number < bounds.most:
            if self._few_since is None:
                self._few_since, self._load_least = now, load
            self._load_least = min(self._load_least, load)
            if now - self._few_since >= bounds.grow_after_s:
                self._change(max(capacity.number_for(self._load_least), number))
        else:
            self._few_since = None
        if capacity.number_for(load, SHRINK_UTILIZATION) < number and number > bounds.least:
            if self._many_since is None:
                self._many_since, self._load_most = now, load
            self._load_most = max(self._load_most, load)
            if now - self._many_since >= bounds.shrink_after_s:
                self._change(min(capacity.number_for(self._load_most), number))
        else:
            self._many_since = None
        return self.number

    def _change(self, number: int) -> None:
        self.number = min(max(number, self.bounds.least), self.bounds.most)
        self._few_since = self._many_since = None
