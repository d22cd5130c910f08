"""One measured case, and the clock for it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from time import perf_counter


@dataclass(frozen=True, slots=True)
class Row:
    """The time of a case at its full size. `tenth_s` is the time at a tenth of that size, if the case has one."""

    case: str
    interface: str
    seconds: float
    baseline: str
    baseline_s: float
    target: float | None = None  # the highest acceptable `ratio`
    tenth_s: float | None = None
    growth_max: float = 13.0  # the highest acceptable `growth`

    @property
    def ratio(self) -> float:
        return self.seconds / self.baseline_s

    @property
    def growth(self) -> float | None:
        return None if self.tenth_s is None else self.seconds / self.tenth_s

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
