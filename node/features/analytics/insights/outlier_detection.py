"""Whether an hour of a step is unusual, against the same hour of the weeks before. Hours are counted from 1970.

The measure is the median of those hours and their median absolute deviation. Of so few values that deviation is often
tiny by chance, and a week has 168 hours for each step. So an hour must also be off by more than its own number of
attempts explains, by more than the step differs from week to week at all, and by enough to matter.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Final, Literal, NamedTuple

from msgspec import Struct

HOUR_S: Final = 3600
WEEK_HOURS: Final = 168
BASELINE_WEEKS: Final = 6
"""So many are looked back at."""
weeks_min: Final = 3
"""Of them have to have that hour."""
attempts_min: Final = 50
"""In an hour, for it to count."""
QUANTILES: Final = (0.2, 0.3, 0.4, 0.5)
"""See `Hour.times_s`."""
RELEASE_HOURS: Final = 3
"""A release so many hours before is still a likely cause."""

_DEVIATIONS: Final = 4.5
_MAD_TO_STDDEV: Final = 1.4826  # standard deviations in a median deviation
_SLOWER_BY: Final = 1.5
_SLOWER_BY_S: Final = 0.01
_FAILURES_MIN: Final = 5
_FAILING_BY: Final = 2.0
_FAILING_BY_SHARE: Final = 0.01
_RELEASE_SHARE_MIN: Final = 0.1  # of an hour's attempts: fewer cannot have moved it
_SHARE_INCREASE_MIN: Final = 0.2  # of a version's share, from one hour to the next: less may be chance

AnomalyMeasure = Literal["time", "failures"]


class HourlyStepStats(NamedTuple):
    """Of one step. `times_s`: the QUANTILES of its attempts. `begun`, `failed`: first attempts alone, or one bad input
    that is tried ten times would be ten failures."""

    attempts: int
    times_s: Sequence[float]
    begun: int
    failed: int

    @property
    def median_s(self) -> float:
        """Of an attempt."""
        return self.times_s[-1]


class OutlierHour(Struct, frozen=True):
    """`value` of the hour: seconds, or a share. `usual`, `deviation`: the median of `before`, which has the same of
    earlier weeks as (hour, value, attempts), and the median distance from it."""

    hour: int
    attempts: int
    value: float
    usual: float
    deviation: float
    before: list[tuple[int, float, int]]


class SuspectedRelease(Struct, frozen=True):
    """`at`: when the first attempt of `version` ended, in the hour of the change."""

    version: int
    previous: int
    at: float


def weeks_before(hour: int, hours: Mapping[int, HourlyStepStats]) -> dict[int, HourlyStepStats]:
    """The same hour of earlier weeks, oldest first; nothing where too few have it."""
    earlier = range(hour - BASELINE_WEEKS * WEEK_HOURS, hour, WEEK_HOURS)
    found = {at: hours[at] for at in earlier if at in hours}
    return found if len(found) >= weeks_min else {}


def weekly_variation(hours: Mapping[int, HourlyStepStats]) -> float:
    """How a step's hours differ from week to week, as a standard deviation of the logarithm of their time."""
    pairs = [
        (hour.median_s, hours[at - WEEK_HOURS].median_s)
        for at, hour in hours.items()
        if at - WEEK_HOURS in hours
    ]
    swings = [abs(math.log(x / y)) for x, y in pairs if x > 0 and y > 0]
    return _MAD_TO_STDDEV * median(swings) / math.sqrt(2) if swings else 0.0


def detect_slowdown(
    at: int, hour: HourlyStepStats, before: Mapping[int, HourlyStepStats], variation: float
) -> OutlierHour | None:
    """`before`: of `weeks_before`, not empty. `swing`: of `weekly_swing`."""
    found = _finding(
        at, hour.attempts, hour.median_s, [(t, h.median_s, h.attempts) for t, h in before.items()]
    )
    # The true median is above this quantile, by four standard errors, also where attempts are of two kinds.
    sure = 0.5 - 2 / math.sqrt(hour.attempts)
    at_least_s = max(s for q, s in zip(QUANTILES, hour.times_s, strict=True) if q <= max(sure, QUANTILES[0]))
    factor = max(_SLOWER_BY, math.exp(_DEVIATIONS * variation))
    is_slow = (
        found.value >= max(found.usual * factor, found.usual + _SLOWER_BY_S) and at_least_s > found.usual
    )
    return found if is_slow and _is_outlier(found) else None


def detect_failure_spike(
    at: int, hour: HourlyStepStats, before: Mapping[int, HourlyStepStats]
) -> OutlierHour | None:
    """`before`: of `weeks_before`."""
    weeks = [(t, h.failed / h.begun, h.begun) for t, h in before.items() if h.begun]
    if hour.failed < _FAILURES_MIN or len(weeks) < weeks_min:
        return None
    found = _finding(at, hour.begun, hour.failed / hour.begun, weeks)
    if found.value < max(found.usual * _FAILING_BY, found.usual + _FAILING_BY_SHARE) or not _is_outlier(
        found
    ):
        return None
    # Of rare failures most hours have none, and the median says too little. The worst week may have been an anomaly.
    calm = sorted(weeks, key=lambda week: week[1])[:-1]
    begun = sum(n for _, _, n in calm)
    share = max(found.usual, sum(value * n for _, value, n in calm) / begun)
    return found if _g_test_score((found.value, hour.begun), (share, begun)) >= _DEVIATIONS else None


def group_consecutive(findings: Sequence[OutlierHour]) -> list[list[OutlierHour]]:
    """Those of hours that follow each other together; all in order of time."""
    found: list[list[OutlierHour]] = []
    for each in findings:
        if found and found[-1][-1].hour + 1 == each.hour:
            found[-1].append(each)
        else:
            found.append([each])
    return found


def release_before(
    at: int, versions: Mapping[int, Mapping[int, tuple[int, float]]]
) -> SuspectedRelease | None:
    """The last change of version in this hour or shortly before; going back to an old one is a change too, and so is
    the next step of a release. `versions`: (attempts, the first end) of a workflow, by hour and version."""
    own = versions.get(at, {})
    enough = _RELEASE_SHARE_MIN * sum(attempts for attempts, _ in own.values())
    hours = sorted((hour for hour in versions if hour <= at), reverse=True)
    for hour, earlier in zip(hours, [*hours[1:], None], strict=False):
        if hour < at - RELEASE_HOURS or earlier is None:
            break
        before, then = versions[earlier], versions[hour]
        for version, (_, first) in sorted(then.items(), reverse=True):
            has_come = (
                version not in before
                or _share(version, then) - _share(version, before) >= _SHARE_INCREASE_MIN
            )
            if has_come and version in own and own[version][0] >= enough:
                return SuspectedRelease(
                    version, max(before.keys() - {version}, key=before.__getitem__), first
                )
    return None


def _share(version: int, hour: Mapping[int, tuple[int, float]]) -> float:
    return hour[version][0] / sum(attempts for attempts, _ in hour.values())


def _finding(at: int, attempts: int, value: float, before: list[tuple[int, float, int]]) -> OutlierHour:
    usual = median(each for _, each, _ in before)
    return OutlierHour(at, attempts, value, usual, median(abs(each - usual) for _, each, _ in before), before)


def _is_outlier(found: OutlierHour) -> bool:
    return found.value - found.usual > _DEVIATIONS * _MAD_TO_STDDEV * found.deviation


def _g_test_score(*sides: tuple[float, int]) -> float:
    """That sides of (share, n) differ, in standard deviations: the root of the G statistic."""
    both = sum(share * n for share, n in sides) / sum(n for _, n in sides)
    cells = [cell for share, n in sides for cell in ((share, both, n), (1 - share, 1 - both, n))]
    return math.sqrt(max(2 * sum(n * p * math.log(p / q) for p, q, n in cells if p > 0), 0.0))
