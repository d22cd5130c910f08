"""Hours in which a step was unusually slow, or failed unusually often. An attempt belongs to the hour in which it
ended; those that were stopped do not count."""

# ruff: noqa: S608 - see scope.py
from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import Struct

from node.errors import TooLarge
from node.features.analytics.insights import unusual
from node.features.analytics.insights.scope import HAS_FAILED, TOOK, within
from node.features.analytics.insights.unusual import (
    HOUR_S,
    WEEK_HOURS,
    WEEKS,
    Finding,
    Hour,
    Measure,
    Release,
)
from node.features.analytics.schema import DAY_S, RUN, TRIAL

if TYPE_CHECKING:
    from node.features.analytics.process.tables import Tables

period_s_max: Final = 31.0 * DAY_S
anomalies_max: Final = 500
hours_max: Final = 150_000
"""Of all steps, with enough attempts, in the period or in the weeks before it: they are held in memory."""
slowest_max: Final = 5

_HOUR: Final = f"floor(epoch(ended_at) / {HOUR_S})::BIGINT"
_Step = tuple[str, str]
"""(workflow, step)."""


class Anomaly(Struct, frozen=True):
    """Hours of a step that follow each other. `slowest`: (execution, seconds) of the `worst` of them; of failures,
    those that failed."""

    workflow: str
    step: str
    measure: Measure
    since: float
    until: float
    worst: Finding
    slowest: list[tuple[str, float]]
    release: Release | None


class Anomalies(Struct, frozen=True):
    """The newest of `found`. The hours are of steps: those that were judged, and those with enough attempts but too
    few weeks before them."""

    anomalies: list[Anomaly]
    found: int
    hours_judged: int
    hours_without_past: int


class Among(NamedTuple):
    """Whose attempts are read. Without a workflow those of all, but not of imported logs."""

    workflow: str | None
    version: int | None = None

    def attempts(self, hours: range) -> str:
        """What stands behind FROM; the workflow is `$1`."""
        whose = f"$1::VARCHAR IS NULL AND kind = '{RUN}'" if self.workflow is None else "workflow = $1"
        version = "" if self.version is None else f" AND version = {self.version:d}"
        period = within("ended_at", hours.start * HOUR_S, hours.stop * HOUR_S)
        return f"steps WHERE {whose} AND kind <> '{TRIAL}' AND status <> 'stopped' AND {period}{version}"


class _Spell(NamedTuple):
    step: _Step
    measure: Measure
    hours: range
    worst: Finding


def hours_of(since: float, until: float) -> range:
    """Those that a period touches."""
    return range(math.floor(since / HOUR_S), math.ceil(until / HOUR_S))


def anomalies(tables: Tables, among: Among, hours: range, limit: int) -> Anomalies:
    """The weeks before are of all versions."""
    judged = _hours(tables, among, _by_weeks([hours]))
    earlier = [
        range(hours.start - week * WEEK_HOURS, hours.stop - week * WEEK_HOURS) for week in range(WEEKS, 0, -1)
    ]
    past = _hours(tables, Among(among.workflow), _by_weeks(earlier)) if judged else {}
    spells: list[_Spell] = []
    with_past = 0
    for step, own in judged.items():
        weeks = {at: before for at in sorted(own) if (before := unusual.weeks_before(at, past.get(step, {})))}
        swing = unusual.weekly_swing(past.get(step, {}))
        spells += _spells(step, "time", (unusual.slow(at, own[at], weeks[at], swing) for at in weeks))
        spells += _spells(step, "failures", (unusual.failing(at, own[at], weeks[at]) for at in weeks))
        with_past += len(weeks)
    spells.sort(key=lambda spell: (-spell.hours.stop, spell.step, spell.measure))
    return Anomalies(
        _explained(tables, among, spells[: min(limit, anomalies_max)]) if spells else [],
        len(spells),
        with_past,
        sum(map(len, judged.values())) - with_past,
    )


def _by_weeks(spans: Sequence[range]) -> Iterator[range]:
    """Each hour of these once, a week at most at a time: quantiles need all their values in memory."""
    done = spans[0].start
    for span in spans:
        for start in range(max(span.start, done), span.stop, WEEK_HOURS):
            yield range(start, min(start + WEEK_HOURS, span.stop))
        done = span.stop


def _hours(tables: Tables, among: Among, spans: Iterable[range]) -> dict[_Step, dict[int, Hour]]:
    found: dict[_Step, dict[int, Hour]] = defaultdict(dict)
    room = hours_max
    for span in spans:
        rows = tables.rows(
            f"""SELECT workflow, step, {_HOUR}, count(*), quantile_cont({TOOK}, {list(unusual.QUANTILES)}),
              count_if(attempt = 1), count_if(attempt = 1 AND {HAS_FAILED})
            FROM {among.attempts(span)} GROUP BY ALL HAVING count(*) >= {unusual.attempts_min} LIMIT {room + 1}""",
            among.workflow,
        )
        room -= len(rows)
        if room < 0:
            text = f"there are more than {hours_max:,} hours of steps to look at (limit: hours_max)"
            raise TooLarge(f"{text}; name a workflow, or a shorter period")
        for workflow, step, at, *hour in rows:
            found[workflow, step][at] = Hour(*hour)
    return found


def _spells(step: _Step, measure: Measure, findings: Iterable[Finding | None]) -> list[_Spell]:
    return [
        _Spell(
            step,
            measure,
            range(spell[0].hour, spell[-1].hour + 1),
            max(spell, key=lambda f: f.value - f.usual),
        )
        for spell in unusual.spells([each for each in findings if each is not None])
    ]


def _explained(tables: Tables, among: Among, spells: Sequence[_Spell]) -> list[Anomaly]:
    hours = range(min(spell.hours.start for spell in spells), max(spell.hours.stop for spell in spells))
    slowest = _slowest(tables, among, hours, spells)
    versions = _versions(tables, among, hours, sorted({spell.step[0] for spell in spells}))
    return [
        Anomaly(
            *spell.step,
            spell.measure,
            spell.hours.start * HOUR_S,
            spell.hours.stop * HOUR_S,
            spell.worst,
            slowest[place],
            unusual.release_before(spell.hours.start, versions[spell.step[0]]),
        )
        for place, spell in enumerate(spells)
    ]


def _slowest(
    tables: Tables, among: Among, hours: range, spells: Sequence[_Spell]
) -> dict[int, list[tuple[str, float]]]:
    """By the place of the spell."""
    rows = tables.rows(
        f"""SELECT place, execution_id, max(took_s) AS longest_s
        FROM (SELECT workflow, step, {_HOUR} AS hour, execution_id, {TOOK} AS took_s, {HAS_FAILED} AS has_failed
              FROM {among.attempts(hours)})
        JOIN (SELECT unnest(range({len(spells)})) AS place, unnest($2::VARCHAR[]) AS workflow,
                unnest($3::VARCHAR[]) AS step, unnest($4::BIGINT[]) AS hour, unnest($5::BOOLEAN[]) AS is_of_time)
        USING (workflow, step, hour) WHERE is_of_time OR has_failed GROUP BY place, execution_id
        QUALIFY row_number() OVER (PARTITION BY place ORDER BY longest_s DESC, execution_id) <= {slowest_max}
        ORDER BY place, longest_s DESC, execution_id""",
        among.workflow,
        [spell.step[0] for spell in spells],
        [spell.step[1] for spell in spells],
        [spell.worst.hour for spell in spells],
        [spell.measure == "time" for spell in spells],
    )
    found = defaultdict(list)
    for place, id, seconds in rows:
        found[place].append((id, seconds))
    return found


def _versions(
    tables: Tables, among: Among, hours: range, workflows: list[str]
) -> dict[str, dict[int, dict[int, tuple[int, float]]]]:
    """By workflow, what `release_before` needs. It goes back a week, for workflows that run once in a week."""
    attempts = Among(among.workflow).attempts(range(hours.start - WEEK_HOURS, hours.stop))
    rows = tables.rows(
        f"SELECT workflow, {_HOUR}, version, count(*), epoch(min(ended_at)) FROM {attempts} "
        "AND version IS NOT NULL AND workflow IN (SELECT unnest($2::VARCHAR[])) GROUP BY ALL",
        among.workflow,
        workflows,
    )
    found: dict[str, dict[int, dict[int, tuple[int, float]]]] = defaultdict(dict)
    for workflow, hour, version, count, first in rows:
        found[workflow].setdefault(hour, {})[version] = (count, first)
    return found
