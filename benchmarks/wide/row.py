"""One measured case, and the clock for it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from time import perf_counter
from typing import Literal


@dataclass(frozen=True, slots=True)
class Row:
    """The cost of a case at its full size. `tenth` is the cost at a tenth of that size, if the case has one."""

    case: str
    interface: str
    cost: float
    baseline: str
    baseline_cost: float
    target: float | None = None  # the highest acceptable `ratio`
    tenth: float | None = None
    growth_max: float = 13.0  # the highest acceptable `growth`
    unit: Literal["s", "MiB"] = "s"  # of all three costs

    @property
    def ratio(self) -> float:
        return self.cost / self.baseline_cost

    @property
    def growth(self) -> float | None:
        return None if self.tenth is None else self.cost / self.tenth

    @property
    def is_met(self) -> bool:
        return (self.target is None or self.ratio <= self.target) and (self.growth or 0) <= self.growth_max


def shortest_s(work: Callable[[], object], repeats: int = 3) -> float:
    """Return the shortest of several runs, which other processes have disturbed least."""
    times = []
    for _ in range(repeats):
        started = perf_counter()
        work()
        times.append(perf_counter() - started)
    return min(times)
