"""The recurrence rules in a schedule's `when`: `cron`, `every` and `at`.

A rule is a sequence of local times, which `clock_changes.py` converts to Unix times. Only `every` with minutes or hours
counts elapsed time instead. This module reads no clock.
"""

from __future__ import annotations

from bisect import bisect_right
from calendar import monthrange
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import partial
from itertools import pairwise
from typing import Any, Final, Protocol
from zoneinfo import ZoneInfo

from node.features.triggers.recurrence.clock_changes import (
    clock_change_note,
    local_time_at,
    local_to_timestamp,
    next_occurrence,
    offset_at,
)
from node.features.triggers.recurrence.cron import next_time, parse_cron
from node.features.triggers.recurrence.cron_fields import MONTHS
from node.features.triggers.recurrence.errors import WhenInvalid
from node.features.triggers.recurrence.intervals import parse_interval
from node.features.triggers.recurrence.user_input import read_time
from node.features.triggers.recurrence.watermarks import (
    Watermark,
    local_watermark,
    utc_watermark,
    watermark_at,
    watermark_local_time,
    watermark_timestamp,
)
from node.features.triggers.recurrence.zones import read_zone
from node.language.v2.expressions.time_zones import zone_of

AT_MAX: Final = 1_000

TEN_YEARS_S: Final = 3_653 * 86_400
_KEYS: Final = {"cron": ("cron", "zone"), "every": ("every", "from", "zone"), "at": ("at", "zone")}


class RecurrenceRule(Protocol):
    @property
    def zone(self) -> str: ...

    def after(self, watermark: Watermark) -> tuple[Watermark, float, str] | None:
        """Return the next scheduled time as (watermark, Unix time, note for users), or None if there are no more."""


@dataclass(frozen=True, slots=True)
class CronRule:
    """A `cron` rule. `text`, `fields` and `both` are as in `CronExpression`."""

    zone: str
    text: str
    fields: str
    both: bool

    def after(self, watermark: Watermark) -> tuple[Watermark, float, str] | None:
        return _after(watermark, self.zone, partial(next_time, self.fields), both=self.both)


@dataclass(frozen=True, slots=True)
class FixedIntervalRule:
    """A rule that repeats after a fixed elapsed time, counted from the Unix time `first`."""

    zone: str
    first: int
    seconds: int

    def after(self, watermark: Watermark) -> tuple[Watermark, float, str] | None:
        passed = int(watermark_timestamp(watermark, self.zone)) - self.first
        moment = self.first + max(0, passed // self.seconds + 1) * self.seconds
        zone = zone_of(self.zone)
        changed = offset_at(moment, zone) - offset_at(moment - self.seconds, zone)
        note = (
            f"the clocks went {'forward' if changed > 0 else 'back'} since the previous run"
            if changed
            else ""
        )
        return utc_watermark(moment), float(moment), note


@dataclass(frozen=True, slots=True)
class DayIntervalRule:
    """A rule that repeats every `days` days at the same local time."""

    zone: str
    first: datetime
    days: int

    def after(self, watermark: Watermark) -> tuple[Watermark, float, str] | None:
        return _after(watermark, self.zone, self._following)

    def _following(self, local: datetime) -> datetime:
        step = timedelta(self.days)
        return self.first + max(0, (local - self.first) // step + 1) * step


@dataclass(frozen=True, slots=True)
class MonthIntervalRule:
    """A rule that repeats every `months` months on the same day, or on the last day of a shorter month."""

    zone: str
    first: datetime
    months: int

    def after(self, watermark: Watermark) -> tuple[Watermark, float, str] | None:
        found = _after(watermark, self.zone, self._following)
        if found is None or int(found[0].local[8:10]) == self.first.day:
            return found
        month = MONTHS[int(found[0].local[5:7]) - 1].capitalize()
        short = f"{month} has no day {self.first.day}, so its last day is used"
        return found[0], found[1], "; ".join(filter(None, (short, found[2])))

    def _following(self, local: datetime) -> datetime:
        months = (local.year - self.first.year) * 12 + local.month - self.first.month
        count = max(0, months // self.months)
        found = self._occurrence(count)
        return found if found > local else self._occurrence(count + 1)

    def _occurrence(self, count: int) -> datetime:
        """Return occurrence number `count`. It is computed from the first: 31 January, 28 February, 31 March."""
        years, month = divmod(self.first.month - 1 + count * self.months, 12)
        year = self.first.year + years
        return self.first.replace(year, month + 1, min(self.first.day, monthrange(year, month + 1)[1]))


@dataclass(frozen=True, slots=True)
class TimeListRule:
    """An `at` rule, which lists its times.

    `moments` holds the sorted Unix times, `fixed` those that were given with an offset, and `notes` the remarks on
    clock changes.
    """

    zone: str
    moments: tuple[int, ...]
    fixed: frozenset[int]
    notes: Mapping[int, str]

    def after(self, watermark: Watermark) -> tuple[Watermark, float, str] | None:
        index = bisect_right(self.moments, watermark_timestamp(watermark, self.zone))
        if index == len(self.moments):
            return None
        moment = self.moments[index]
        next_watermark = utc_watermark(moment) if moment in self.fixed else watermark_at(moment, self.zone)
        return next_watermark, float(moment), self.notes.get(moment, "")


def parse_rule(when: Mapping[str, Any]) -> RecurrenceRule:
    """Parse `cron`, `every` with `from`, or `at`. The default `zone` is UTC. Raises `WhenInvalid`."""
    given = [kind for kind in _KEYS if kind in when]
    if len(given) != 1:
        found = f", not {' and '.join(given)}" if given else ""
        raise WhenInvalid("when", f"needs one of {', '.join(_KEYS)}{found}")
    [kind] = given
    for name in when:
        if name.lower().replace("_", "") in ("timezone", "tz"):
            raise WhenInvalid(f"when.{name}", "is not a known field; did you mean `zone`?")
        if name not in _KEYS[kind]:
            raise WhenInvalid(
                f"when.{name}",
                f"cannot be combined with {kind!r}; the allowed fields are {', '.join(_KEYS[kind])}",
            )
    zone = read_zone(when.get("zone", "UTC"))
    if kind == "cron":
        return CronRule(zone.key, *parse_cron(when["cron"]))
    return _parse_every(when, zone) if kind == "every" else _parse_at(when["at"], zone)


def check_has_future_time(rule: RecurrenceRule, now: float) -> None:
    """Raise `WhenInvalid` if the rule has no scheduled time in the ten years after the Unix time `now`."""
    found = rule.after(watermark_at(now, rule.zone))
    if found is None and isinstance(rule, TimeListRule):
        raise WhenInvalid("when.at", "has no time in the future")
    if found is None or found[1] > now + TEN_YEARS_S:
        raise WhenInvalid("when", "has no scheduled time within the next ten years")


def _parse_every(when: Mapping[str, Any], zone: ZoneInfo) -> RecurrenceRule:
    interval = parse_interval(when["every"])
    if "from" not in when:
        raise WhenInvalid("when.from", "is missing: give the time from which the interval is counted")
    first = read_time(when["from"], "when.from").replace(second=0)
    if interval.seconds:
        return FixedIntervalRule(zone.key, _to_timestamp(first, zone), interval.seconds)
    local = first if first.tzinfo is None else local_time_at(first.timestamp(), zone)[0]
    return (
        DayIntervalRule(zone.key, local, interval.days)
        if interval.days
        else MonthIntervalRule(zone.key, local, interval.months)
    )


def _parse_at(given: Any, zone: ZoneInfo) -> RecurrenceRule:
    if isinstance(given, str):
        given = [given]
    if not isinstance(given, list | tuple) or not given:
        raise WhenInvalid("when.at", 'must be a list of times, such as ["2027-01-04T08:00"]')
    if len(given) > AT_MAX:
        raise WhenInvalid("when.at", f"has {len(given)} times, but the limit (at_max) is {AT_MAX}")
    moments: dict[int, bool] = {}
    notes: dict[int, str] = {}
    for index, each in enumerate(given):
        time = read_time(each, f"when.at[{index}]")
        moment = _to_timestamp(time, zone)
        moments[moment] = time.tzinfo is not None
        if time.tzinfo is None and (note := clock_change_note(time, zone)):
            notes[moment] = note
    for before, moment in pairwise(sorted(moments)):
        if before // 60 == moment // 60:
            raise WhenInvalid(
                "when.at",
                f"has two times in the same minute, {local_time_at(moment, zone)[0]:%Y-%m-%dT%H:%M}",
            )
    return TimeListRule(
        zone.key, tuple(sorted(moments)), frozenset(each for each, fixed in moments.items() if fixed), notes
    )


def _to_timestamp(time: datetime, zone: ZoneInfo) -> int:
    return local_to_timestamp(time, zone) if time.tzinfo is None else int(time.timestamp())


def _after(
    watermark: Watermark, name: str, following: Callable[[datetime], datetime | None], *, both: bool = False
) -> tuple[Watermark, float, str] | None:
    zone = zone_of(name)
    local, again = watermark_local_time(watermark, name)
    found = next_occurrence(following, zone, local, again=again, both=both)
    if found is None:
        return None
    moment = local_to_timestamp(found[0], zone, again=found[1])
    return (
        local_watermark(*found),
        float(moment),
        clock_change_note(found[0], zone, again=found[1], both=both),
    )
