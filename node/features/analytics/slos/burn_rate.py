"""Pure calculations for an SLO: its error budget, burn rates and breach conditions.

The windows and thresholds follow the Site Reliability Workbook, chapter 5, "Alerting on SLOs". Deviations are noted
where they occur.

An execution either *meets* or *misses* the SLO. A miss is dated when it became certain: at the failure or at the
deadline. An overdue execution therefore does not count as a new miss when it finally ends.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from msgspec import Struct

from node.schema.json_fields import NullIfEmpty, Seconds

missed_min: Final = 3
"""The fewest misses that can cause a breach.

This is not in the workbook. With few executions, a single failure can produce an arbitrarily high rate.
"""
_THRESHOLD_MIN: Final = 2.0
"""The lowest derived burn rate threshold.

This is not in the workbook. For a period of a few days, its thresholds fall below 1, the rate at which an SLO is just
met.
"""


class SloTerms(Struct, array_like=True, frozen=True, gc=False):
    """An SLO's target: over the last `over_s`, `share` of the executions complete within `within_s`.

    A `within_s` of 0 means no time limit. `share` is strictly between 0 and 1.
    """

    workflow: str
    within_s: NullIfEmpty[float]
    share: float
    over_s: Seconds


class BurnWindowPair(NamedTuple):
    """The short and long window of a burn rate alert.

    The pair burns when the fraction `budget` of the error budget is spent within the long window, and the short window
    shows that this continues. `reach` caps the threshold at that fraction of the distance from the allowed miss rate to
    a miss rate of 100%.
    """

    short: str
    long: str
    budget: float
    reach: float


WINDOWS_S: Final = {"5m": 300.0, "30m": 1800.0, "1h": 3600.0, "6h": 21_600.0}
WINDOW_PAIRS: Final = (BurnWindowPair("5m", "1h", 0.02, 0.5), BurnWindowPair("30m", "6h", 0.05, 0.25))


class SloCount(Struct, array_like=True, frozen=True, gc=False):
    """The execution outcomes in one period.

    `failed` executions failed before the deadline. `slow` ones ended after it, with any status. `late` ones are overdue
    and still running.
    """

    met: int = 0
    failed: int = 0
    slow: int = 0
    late: int = 0

    @property
    def missed(self) -> int:
        """The number of executions that failed, were slow or are overdue."""
        return self.failed + self.slow + self.late

    @property
    def executions(self) -> int:
        """The number of executions that met or missed the SLO."""
        return self.met + self.missed


class SloStatus(Struct, array_like=True, frozen=True):
    """The current status of an SLO. `whole` covers all of `over_s`, and `windows` is keyed by window name."""

    terms: SloTerms
    whole: SloCount
    windows: dict[str, SloCount]
    is_last_missed: bool = False

    @property
    def budget_left(self) -> float:
        """The unused fraction of the error budget. It is 1 without executions, and negative if the SLO is not met."""
        return round(1.0 - self._rate(self.whole), 6)

    def rate(self, window: str) -> float:
        """Return a window's burn rate. At a rate of 1, the budget lasts exactly as long as the SLO's period."""
        return self._rate(self.windows[window])

    def _rate(self, count: SloCount) -> float:
        # Round, because 1 - 0.99 is not exactly 0.01.
        return round(count.missed / count.executions / (1.0 - self.terms.share), 6) if count.missed else 0.0

    def threshold(self, pair: BurnWindowPair) -> float:
        """Return the burn rate at which the pair alerts.

        Unlike the workbook's threshold, this one is always reachable. For example, a target of 90% allows no rate above
        10.
        """
        allowed = 1.0 - self.terms.share
        derived = max(pair.budget * self.terms.over_s / WINDOWS_S[pair.long], _THRESHOLD_MIN)
        return round(min(derived, 1.0 + pair.reach * self.terms.share / allowed), 6)

    def burns(self, pair: BurnWindowPair) -> bool:
        """Return whether both windows have reached the threshold."""
        return self._burns_long(pair) and self.rate(pair.short) >= self.threshold(pair)

    @property
    def burning(self) -> BurnWindowPair | None:
        """The fastest window pair that is burning, if any."""
        return next((pair for pair in WINDOW_PAIRS if self.burns(pair)), None)

    @property
    def is_quiet(self) -> bool:
        """Whether the SLO counts as recovered.

        It is not enough that no pair is burning: an empty short window after a miss is no evidence of recovery.
        """
        return self.burning is None and not any(
            self.is_last_missed and self._burns_long(pair) and not self.windows[pair.short].executions
            for pair in WINDOW_PAIRS
        )

    def _burns_long(self, pair: BurnWindowPair) -> bool:
        """Return whether the long window has reached the threshold, with enough misses.

        A nightly workflow never has enough misses in one window, so an exhausted budget also qualifies.
        """
        is_spent = self.whole.missed >= missed_min and self.budget_left < 0
        is_enough = self.windows[pair.long].missed >= missed_min or is_spent
        return is_enough and self.rate(pair.long) >= self.threshold(pair)
