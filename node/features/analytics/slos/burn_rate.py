"""The arithmetic of a goal: its budget, how fast that burns, and when that is a breach. Pure.

The windows and their thresholds are those of the Site Reliability Workbook, chapter 5, "Alerting on SLOs". What differs
from it is marked. Executions are *met* or *missed*; a miss is dated when it was certain, at the failure or when the
time was over, so one that is late is no news again when it ends at last.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from msgspec import Struct

missed_min: Final = 3
"""Of a breach. Not in the workbook: among few executions a single failure is a rate of any height."""
_THRESHOLD_MIN: Final = 2.0
"""Not in the workbook: over a few days its thresholds are below 1, the rate at which a goal is just met."""


class SloTerms(Struct, array_like=True, frozen=True, gc=False):
    """`share` of the executions of a workflow, in the last `over_s`, complete within `within_s`; 0: at all.
    0 < share < 1."""

    workflow: str
    within_s: float
    share: float
    over_s: float


class BurnWindowPair(NamedTuple):
    """It burns when `budget` goes within the long window, and the short one says that this goes on. `reach`: its
    threshold lies at most so far on the way from the misses that are allowed to nothing but misses."""

    short: str
    long: str
    budget: float
    reach: float


WINDOWS_S: Final = {"5m": 300.0, "30m": 1800.0, "1h": 3600.0, "6h": 21_600.0}
WINDOW_PAIRS: Final = (BurnWindowPair("5m", "1h", 0.02, 0.5), BurnWindowPair("30m", "6h", 0.05, 0.25))


class SloCount(Struct, array_like=True, frozen=True, gc=False):
    """Of some time. `failed`: in time; `slow`: ended too late, in whichever way; `late`: under way, and too late."""

    met: int = 0
    failed: int = 0
    slow: int = 0
    late: int = 0

    @property
    def missed(self) -> int:
        """In all three ways."""
        return self.failed + self.slow + self.late

    @property
    def executions(self) -> int:
        """Those that count."""
        return self.met + self.missed


class SloStatus(Struct, array_like=True, frozen=True):
    """How a goal stands: `whole` is of `over_s`, `windows` are by their names."""

    terms: SloTerms
    whole: SloCount
    windows: dict[str, SloCount]
    is_last_missed: bool = False

    @property
    def budget_left(self) -> float:
        """The part of the allowed misses that is not used: 1 without executions, below 0 when the goal is not met."""
        return round(1.0 - self._rate(self.whole), 6)

    def rate(self, window: str) -> float:
        """At 1 the budget lasts just as long as it has to."""
        return self._rate(self.windows[window])

    def _rate(self, count: SloCount) -> float:
        # rounded, since 1 - 0.99 is not 0.01
        return round(count.missed / count.executions / (1.0 - self.terms.share), 6) if count.missed else 0.0

    def threshold(self, pair: BurnWindowPair) -> float:
        """Unlike the workbook's it can always be reached: with 90 % no rate is above 10."""
        allowed = 1.0 - self.terms.share
        derived = max(pair.budget * self.terms.over_s / WINDOWS_S[pair.long], _THRESHOLD_MIN)
        return round(min(derived, 1.0 + pair.reach * self.terms.share / allowed), 6)

    def burns(self, pair: BurnWindowPair) -> bool:
        """Both windows do."""
        return self._burns_long(pair) and self.rate(pair.short) >= self.threshold(pair)

    @property
    def burning(self) -> BurnWindowPair | None:
        """The fastest pair that burns."""
        return next((pair for pair in WINDOW_PAIRS if self.burns(pair)), None)

    @property
    def is_quiet(self) -> bool:
        """More than that nothing burns: a short window without executions, behind a miss, shows no recovery."""
        return self.burning is None and not any(
            self.is_last_missed and self._burns_long(pair) and not self.windows[pair.short].executions
            for pair in WINDOW_PAIRS
        )

    def _burns_long(self, pair: BurnWindowPair) -> bool:
        """A workflow that runs once a night never has enough misses in a window: then a spent budget speaks for it."""
        is_spent = self.whole.missed >= missed_min and self.budget_left < 0
        is_enough = self.windows[pair.long].missed >= missed_min or is_spent
        return is_enough and self.rate(pair.long) >= self.threshold(pair)
