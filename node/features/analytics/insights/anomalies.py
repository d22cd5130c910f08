"""Finds the hours in which a step was unusually slow or failed unusually often.

An attempt belongs to the hour in which it ended. Stopped attempts are ignored.
"""

# ruff: noqa: S608 - see scope.py
from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

from msgspec import Struct

from node.errors import TooLarge
from node.features.analytics.insights import outlier_detection
from node.features.analytics.insights.outlier_detection import (
    BASELINE_WEEKS,
    HOUR_S,
    WEEK_HOURS,
    AnomalyMeasure,
    HourlyStepStats,
    OutlierHour,
    SuspectedRelease,
)
from node.features.analytics.insights.scope import ATTEMPT_DURATION, HAS_FAILED, period_condition
from node.features.analytics.schema import DAY_S, RUN, TEST_RUN
from node.schema.json_fields import Convert, Count, Doc, Flattened, Seconds, Timestamp

if TYPE_CHECKING:
    from node.features.analytics.process.tables import AnalyticsViews

period_s_max: Final = 31.0 * DAY_S
anomalies_max: Final = 500
hours_max: Final = 150_000
"""The most (step, hour) pairs with enough attempts, in the period or in its baseline. They are loaded into memory."""
slowest_max: Final = 5

_HOUR: Final = f"floor(epoch(ended_at) / {HOUR_S})::BIGINT"
_StepKey = tuple[str, str]
"""A (workflow, step) pair."""


class SlowAttempt(Struct, frozen=True):
    """The execution ID and duration of one of an hour's slowest attempts."""

    id: str
    took_s: Seconds


def _slow_attempts(slowest: list[tuple[str, float]]) -> list[SlowAttempt]:
    return [SlowAttempt(*each) for each in slowest]


def _seconds(seconds: float) -> str:
    return f"{seconds:,.0f} s" if seconds >= 100 else f"{round(seconds, 4):.3g} s"


class Anomaly(Struct, frozen=True):
    """Consecutive anomalous hours of one step.

    `slowest` has (execution, seconds) pairs from the `worst` hour. For a failure anomaly, it only covers failed
    attempts.
    """

    workflow: str
    step: str
    measure: AnomalyMeasure
    since: Timestamp
    until: Timestamp
    worst: Flattened[OutlierHour]
    slowest: Annotated[list[tuple[str, float]], Convert(_slow_attempts)]
    release: SuspectedRelease | None

    json_properties = ("text",)

    @property
    def text(self) -> str:
        """The description for the user."""
        worst, release = self.worst, self.release
        if self.measure == "time":
            text = f"the median of {worst.attempts:,} attempts was {_seconds(worst.value)}, compared with "
            text += f"{_seconds(worst.usual)} ± {_seconds(worst.deviation)}"
        else:
            text = f"{worst.value:.1%} of {worst.attempts:,} first attempts failed, compared with "
            text += f"{worst.usual:.1%} ± {worst.deviation:.1%}"
        text += f" in the same hour of the previous {len(worst.before)} weeks"
        if release is not None:
            text += f"; likely cause: version {release.version}, which replaced {release.previous}"
        return text


class AnomalyReport(Struct, frozen=True):
    """The most recent anomalies, out of `found` in total.

    `hours_judged` counts the (step, hour) pairs that were evaluated. `hours_without_past` counts those with enough
    attempts but too few earlier weeks.
    """

    anomalies: list[Anomaly]
    found: Annotated[Count, Doc("The total number of anomalies, including those beyond `limit`.")]
    hours_judged: Annotated[
        Count,
        Doc(
            "The number of hours analyzed, summed over all steps. If it is 0, an empty result is inconclusive."
        ),
    ]
    hours_without_past: Annotated[
        Count,
        Doc("The number of hours that have enough attempts, but too few earlier weeks to compare with."),
    ]


class AnomalyScope(NamedTuple):
    """Selects the attempts to read. Without a workflow, it selects all workflows but no imported logs."""

    workflow: str | None
    version: int | None = None

    def from_clause(self, hours: range) -> str:
        """Return the SQL that follows FROM. The workflow is the parameter `$1`."""
        workflow_filter = (
            f"$1::VARCHAR IS NULL AND kind = '{RUN}'" if self.workflow is None else "workflow = $1"
        )
        version = "" if self.version is None else f" AND version = {self.version:d}"
        period = period_condition("ended_at", hours.start * HOUR_S, hours.stop * HOUR_S)
        return f"steps WHERE {workflow_filter} AND kind <> '{TEST_RUN}' AND status <> 'stopped' AND {period}{version}"


class _Episode(NamedTuple):
    step: _StepKey
    measure: AnomalyMeasure
    hours: range
    worst: OutlierHour


def hours_in_period(since: float, until: float) -> range:
    """Return the hours that overlap a period, counted from 1970."""
    return range(math.floor(since / HOUR_S), math.ceil(until / HOUR_S))


def find_anomalies(tables: AnalyticsViews, scope: AnomalyScope, hours: range, limit: int) -> AnomalyReport:
    """Find the anomalies in the given hours. The baseline of earlier weeks includes all versions."""
    evaluated = _load_hourly_stats(tables, scope, _split_into_weeks([hours]))
    earlier = [
        range(hours.start - week * WEEK_HOURS, hours.stop - week * WEEK_HOURS)
        for week in range(BASELINE_WEEKS, 0, -1)
    ]
    past = (
        _load_hourly_stats(tables, AnomalyScope(scope.workflow), _split_into_weeks(earlier))
        if evaluated
        else {}
    )
    episodes: list[_Episode] = []
    with_past = 0
    for step, own in evaluated.items():
        weeks = {
            at: before
            for at in sorted(own)
            if (before := outlier_detection.weeks_before(at, past.get(step, {})))
        }
        swing = outlier_detection.weekly_variation(past.get(step, {}))
        episodes += _episodes(
            step, "time", (outlier_detection.detect_slowdown(at, own[at], weeks[at], swing) for at in weeks)
        )
        episodes += _episodes(
            step, "failures", (outlier_detection.detect_failure_spike(at, own[at], weeks[at]) for at in weeks)
        )
        with_past += len(weeks)
    episodes.sort(key=lambda episode: (-episode.hours.stop, episode.step, episode.measure))
    return AnomalyReport(
        _build_anomalies(tables, scope, episodes[: min(limit, anomalies_max)]) if episodes else [],
        len(episodes),
        with_past,
        sum(map(len, evaluated.values())) - with_past,
    )


def _split_into_weeks(spans: Sequence[range]) -> Iterator[range]:
    """Yield each hour of the spans once, at most a week at a time, because quantiles need all values in memory."""
    done = spans[0].start
    for span in spans:
        for start in range(max(span.start, done), span.stop, WEEK_HOURS):
            yield range(start, min(start + WEEK_HOURS, span.stop))
        done = span.stop


def _load_hourly_stats(
    tables: AnalyticsViews, scope: AnomalyScope, spans: Iterable[range]
) -> dict[_StepKey, dict[int, HourlyStepStats]]:
    found: dict[_StepKey, dict[int, HourlyStepStats]] = defaultdict(dict)
    remaining = hours_max
    for span in spans:
        rows = tables.rows(
            f"""SELECT workflow, step, {_HOUR}, count(*),
              quantile_cont({ATTEMPT_DURATION}, {list(outlier_detection.QUANTILES)}),
              count_if(attempt = 1), count_if(attempt = 1 AND {HAS_FAILED})
            FROM {scope.from_clause(span)} GROUP BY ALL
            HAVING count(*) >= {outlier_detection.attempts_min} LIMIT {remaining + 1}""",
            scope.workflow,
        )
        remaining -= len(rows)
        if remaining < 0:
            text = f"the query covers more than {hours_max:,} step-hours (limit: hours_max)"
            raise TooLarge(f"{text}; specify a workflow or a shorter period")
        for workflow, step, at, *hour in rows:
            found[workflow, step][at] = HourlyStepStats(*hour)
    return found


def _episodes(
    step: _StepKey, measure: AnomalyMeasure, findings: Iterable[OutlierHour | None]
) -> list[_Episode]:
    return [
        _Episode(
            step,
            measure,
            range(episode[0].hour, episode[-1].hour + 1),
            max(episode, key=lambda f: f.value - f.usual),
        )
        for episode in outlier_detection.group_consecutive([each for each in findings if each is not None])
    ]


def _build_anomalies(
    tables: AnalyticsViews, scope: AnomalyScope, episodes: Sequence[_Episode]
) -> list[Anomaly]:
    hours = range(
        min(episode.hours.start for episode in episodes), max(episode.hours.stop for episode in episodes)
    )
    slowest = _slowest(tables, scope, hours, episodes)
    versions = _versions(tables, scope, hours, sorted({episode.step[0] for episode in episodes}))
    return [
        Anomaly(
            *episode.step,
            episode.measure,
            episode.hours.start * HOUR_S,
            episode.hours.stop * HOUR_S,
            episode.worst,
            slowest[index],
            outlier_detection.release_before(episode.hours.start, versions[episode.step[0]]),
        )
        for index, episode in enumerate(episodes)
    ]


def _slowest(
    tables: AnalyticsViews, scope: AnomalyScope, hours: range, episodes: Sequence[_Episode]
) -> dict[int, list[tuple[str, float]]]:
    """Return the slowest executions of each episode's worst hour, by the episode's index."""
    rows = tables.rows(
        f"""SELECT place, execution_id, max(took_s) AS longest_s
        FROM (SELECT workflow, step, {_HOUR} AS hour, execution_id, {ATTEMPT_DURATION} AS took_s,
                {HAS_FAILED} AS has_failed
              FROM {scope.from_clause(hours)})
        JOIN (SELECT unnest(range({len(episodes)})) AS place, unnest($2::VARCHAR[]) AS workflow,
                unnest($3::VARCHAR[]) AS step, unnest($4::BIGINT[]) AS hour, unnest($5::BOOLEAN[]) AS is_of_time)
        USING (workflow, step, hour) WHERE is_of_time OR has_failed GROUP BY place, execution_id
        QUALIFY row_number() OVER (PARTITION BY place ORDER BY longest_s DESC, execution_id) <= {slowest_max}
        ORDER BY place, longest_s DESC, execution_id""",
        scope.workflow,
        [episode.step[0] for episode in episodes],
        [episode.step[1] for episode in episodes],
        [episode.worst.hour for episode in episodes],
        [episode.measure == "time" for episode in episodes],
    )
    found = defaultdict(list)
    for index, id, seconds in rows:
        found[index].append((id, seconds))
    return found


def _versions(
    tables: AnalyticsViews, scope: AnomalyScope, hours: range, workflows: list[str]
) -> dict[str, dict[int, dict[int, tuple[int, float]]]]:
    """Return the input of `release_before` for each workflow. It goes back a week, to cover weekly workflows."""
    attempts = AnomalyScope(scope.workflow).from_clause(range(hours.start - WEEK_HOURS, hours.stop))
    rows = tables.rows(
        f"SELECT workflow, {_HOUR}, version, count(*), epoch(min(ended_at)) FROM {attempts} "
        "AND version IS NOT NULL AND workflow IN (SELECT unnest($2::VARCHAR[])) GROUP BY ALL",
        scope.workflow,
        workflows,
    )
    found: dict[str, dict[int, dict[int, tuple[int, float]]]] = defaultdict(dict)
    for workflow, hour, version, count, first in rows:
        found[workflow].setdefault(hour, {})[version] = (count, first)
    return found
