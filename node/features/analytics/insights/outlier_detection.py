"""Detects whether a step's hour is an outlier compared with the same hour of earlier weeks.

Hours are counted from 1970. The baseline is the median of the earlier hours and their median absolute deviation (MAD).
With so few values the MAD is often tiny by chance, and each step has 168 hours a week. So an outlier must also exceed
the sampling error for its number of attempts, exceed the step's normal weekly variation, and be large enough to matter.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Annotated, Final, Literal, NamedTuple

from msgspec import Struct

from node.schema.json_fields import Convert, Count, Doc, Timestamp

HOUR_S: Final = 3600
WEEK_HOURS: Final = 168
BASELINE_WEEKS: Final = 6
"""The number of earlier weeks to compare with."""
weeks_min: Final = 3
"""The fewest baseline weeks that must have data for the hour."""
attempts_min: Final = 50
"""The fewest attempts that an hour needs to be considered."""
QUANTILES: Final = (0.2, 0.3, 0.4, 0.5)
"""The quantiles in `HourlyStepStats.times_s`."""
RELEASE_HOURS: Final = 3
"""A release up to this many hours earlier still counts as a likely cause."""

_DEVIATIONS: Final = 4.5
_MAD_TO_STDDEV: Final = 1.4826  # For a normal distribution.
_SLOWER_BY: Final = 1.5
_SLOWER_BY_S: Final = 0.01
_FAILURES_MIN: Final = 5
_FAILING_BY: Final = 2.0
_FAILING_BY_SHARE: Final = 0.01
_RELEASE_SHARE_MIN: Final = 0.1  # A smaller share of an hour's attempts cannot explain the anomaly.
_SHARE_INCREASE_MIN: Final = 0.2  # A smaller hourly increase in a version's share may be chance.

AnomalyMeasure = Literal["time", "failures"]


class HourlyStepStats(NamedTuple):
    """One step's statistics for one hour. `times_s` has the `QUANTILES` of its attempt durations.

    `begun` and `failed` count only first attempts. Otherwise one bad input that is tried ten times would count as ten
    failures.
    """

    attempts: int
    times_s: Sequence[float]
    begun: int
    failed: int

    @property
    def median_s(self) -> float:
        """The median duration of an attempt."""
        return self.times_s[-1]


def _start_of(hour: int) -> Timestamp:
    return hour * HOUR_S


Hour = Annotated[int, Convert(_start_of)]
"""Hours since 1970, which the API shows as a time."""


class BaselineHour(Struct, frozen=True):
    """The figures of the corresponding hour in an earlier week."""

    hour: Hour
    value: float
    attempts: Count


def _baseline(before: list[tuple[int, float, int]]) -> list[BaselineHour]:
    return [BaselineHour(*each) for each in before]


class OutlierHour(Struct, frozen=True):
    """An hour's `value`, in seconds or as a failure rate, with its baseline.

    `before` has (hour, value, attempts) for the earlier weeks. `usual` is their median, and `deviation` their median
    absolute deviation.
    """

    hour: Annotated[Hour, Doc("The worst hour of the anomaly. The other numbers refer to this hour.")]
    attempts: Count
    value: Annotated[
        float, Doc("The median duration of an attempt in seconds, or the fraction of attempts that failed.")
    ]
    usual: Annotated[float, Doc("The median of `before`.")]
    deviation: Annotated[float, Doc("The median absolute deviation of `before`.")]
    before: Annotated[list[tuple[int, float, int]], Convert(_baseline)]


class SuspectedRelease(Struct, frozen=True):
    """A version change that may explain an anomaly. `at` is when its first attempt in the hour of the change ended."""

    version: Count
    previous: Count
    at: Timestamp


def weeks_before(hour: int, hours: Mapping[int, HourlyStepStats]) -> dict[int, HourlyStepStats]:
    """Return the same hour of earlier weeks, oldest first, or nothing if too few weeks have data."""
    earlier = range(hour - BASELINE_WEEKS * WEEK_HOURS, hour, WEEK_HOURS)
    found = {at: hours[at] for at in earlier if at in hours}
    return found if len(found) >= weeks_min else {}


def weekly_variation(hours: Mapping[int, HourlyStepStats]) -> float:
    """Return how much a step's hours vary between weeks, as the standard deviation of the log duration."""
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
    """Return the outlier if the hour was unusually slow.

    `before` comes from `weeks_before` and must not be empty. `variation` comes from `weekly_variation`.
    """
    found = _finding(
        at, hour.attempts, hour.median_s, [(t, h.median_s, h.attempts) for t, h in before.items()]
    )
    # The true median is above this quantile by four standard errors, even if the durations are bimodal.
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
    """Return the outlier if the hour had unusually many failures. `before` comes from `weeks_before`."""
    weeks = [(t, h.failed / h.begun, h.begun) for t, h in before.items() if h.begun]
    if hour.failed < _FAILURES_MIN or len(weeks) < weeks_min:
        return None
    found = _finding(at, hour.begun, hour.failed / hour.begun, weeks)
    if found.value < max(found.usual * _FAILING_BY, found.usual + _FAILING_BY_SHARE) or not _is_outlier(
        found
    ):
        return None
    # If failures are rare, most hours have none and the median is too low, so pool the weeks. Leave out the worst week,
    # which may itself have been an anomaly.
    calm = sorted(weeks, key=lambda week: week[1])[:-1]
    started = sum(n for _, _, n in calm)
    share = max(found.usual, sum(value * n for _, value, n in calm) / started)
    return found if _g_test_score((found.value, hour.begun), (share, started)) >= _DEVIATIONS else None


def group_consecutive(findings: Sequence[OutlierHour]) -> list[list[OutlierHour]]:
    """Group the outliers of consecutive hours. The input and the output are in time order."""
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
    """Return the last version change in this hour or shortly before it.

    A rollback and the next stage of a canary release also count as changes. `versions` has a workflow's (attempts,
    first end time) by hour and version.
    """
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
    """Return how much the (share, n) samples differ, in standard deviations: the square root of the G statistic."""
    both = sum(share * n for share, n in sides) / sum(n for _, n in sides)
    cells = [cell for share, n in sides for cell in ((share, both, n), (1 - share, 1 - both, n))]
    return math.sqrt(max(2 * sum(n * p * math.log(p / q) for p, q, n in cells if p > 0), 0.0))
