"""Decides how many runners a node needs, or how many workers a cluster needs.

The module is pure: load and time are arguments. Load is measured in fully busy runners, so at 3.2, three runners would
never be idle and tasks would queue. The count stays unchanged within a wide band, so that a fluctuating load does not
cause flapping:

    utilization   0 ─────── 0.5 ─────────── 0.7 ─────────── 0.9 ───────►
                  shrink if  │               ▲               │ grow
                  one fewer would         target after
                  not exceed this         a change

The count grows after a shortage has lasted `grow_after_s`, and shrinks after a surplus has lasted `shrink_after_s`.
Each change resets both timers, so that it can take effect before the next one. Growth is based on the lowest load of
that period, and shrinking on the highest.

tests/property/scaling checks these properties:
- The count is always between `least` and `most`.
- A load whose maximum is below 9/7 of its minimum changes the count at most once.
- A steady load leads to a count that fits it.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

GROW_UTILIZATION: Final = 0.9
"""The utilization above which the count grows. At this level, random arrivals already wait long."""
TARGET_UTILIZATION: Final = 0.7
"""The utilization that a change aims for."""
SHRINK_UTILIZATION: Final = 0.5
"""The count shrinks if one unit fewer would not exceed this utilization."""


@dataclass(frozen=True, slots=True)
class ScalingCapacity:
    """Converts scaled units to runners: `each` runners per unit, plus `base` that are always there."""

    each: float = 1.0
    base: float = 0.0

    def of(self, number: int) -> float:
        """Return the total number of runners for `number` units."""
        return self.base + self.each * number

    def number_for(self, load: float, busy: float = TARGET_UTILIZATION) -> int:
        """Return the fewest units that handle `load` at a utilization of at most `busy`."""
        return max(math.ceil((load / busy - self.base) / self.each - 1e-9), 1 if load > 0 >= self.base else 0)


ONE_EACH: Final = ScalingCapacity()


@dataclass(frozen=True, slots=True, kw_only=True)
class ScalingLimits:
    """The minimum and maximum count, and how long a shortage or surplus must last before a change."""

    least: int
    most: int
    grow_after_s: float
    shrink_after_s: float

    def __post_init__(self) -> None:
        if not 0 <= self.least <= self.most:
            raise ValueError(f"invalid range: the minimum is {self.least} and the maximum is {self.most}")


class Scaler:
    """Tracks load readings over time, and maintains the desired count."""

    def __init__(self, bounds: ScalingLimits, number: int) -> None:
        """Start from the current count, `number`."""
        self.bounds = bounds
        self.number = min(max(number, bounds.least), bounds.most)
        self._few_since: float | None = None
        self._many_since: float | None = None
        self._load_least = math.inf  # during the current shortage
        self._load_most = 0.0  # during the current surplus

    def update(self, now: float, load: float | None, capacity: ScalingCapacity = ONE_EACH) -> int:
        """Record a reading and return the desired count. An unknown load (None) resets the timers."""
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
