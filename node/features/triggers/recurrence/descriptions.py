"""Describes recurrence rules in plain English."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Final

from cronsim import CronSim

from node.features.triggers.recurrence.clock_changes import EPOCH, local_time_at
from node.features.triggers.recurrence.cron_fields import MONTHS, WEEKDAYS
from node.features.triggers.recurrence.rules import (
    CronRule,
    DayIntervalRule,
    FixedIntervalRule,
    MonthIntervalRule,
    RecurrenceRule,
    TimeListRule,
)
from node.language.v2.expressions.time_zones import zone_of

CHARS_MAX: Final = 120  # Above this length, the cron expression is clearer than its description.


def describe_rule(rule: RecurrenceRule) -> str:
    """Return a description such as "at 02:00 every day, Europe/Berlin"."""
    match rule:
        case CronRule():
            words = _describe_cron(rule)
        case FixedIntervalRule():
            hours, rest = divmod(rule.seconds, 3600)
            size = _pluralize(rule.seconds // 60, "minute") if rest else _pluralize(hours, "hour")
            words = f"every {size}, from {_format_time(rule.first, rule.zone)}"
        case DayIntervalRule():
            words = f"at {rule.first:%H:%M} every {_describe_days(rule.first, rule.days)}"
        case MonthIntervalRule():
            words = f"at {rule.first:%H:%M} {_describe_months(rule.first, rule.months)}"
        case TimeListRule(moments=[moment]):
            words = f"once, at {_format_time(moment, rule.zone)}"
        case TimeListRule(moments=[first, *_, last]):
            words = (
                f"{len(rule.moments)} times, "
                f"from {_format_time(first, rule.zone)} to {_format_time(last, rule.zone)}"
            )
        case _:
            words = str(rule)
    return f"{words}, {rule.zone}"


def _describe_cron(rule: CronRule) -> str:
    minute, hour, *days = rule.fields.split()
    if days == ["*", "*", "*"]:
        if hour == "*" and (step := _even_step(minute, 60)):
            return f"every {_pluralize(step, 'minute')}"
        if minute.isdigit() and (step := _even_step(hour, 24)):
            return f"every {_pluralize(step, 'hour')}" + (f" at minute {minute}" if int(minute) else "")
    # `*/45` means the minutes 0 and 45 of each hour, not "every 45th minute".
    fields = [_expand_uneven_step(minute, 60), _expand_uneven_step(hour, 24), *days]
    words: str = CronSim(" ".join(fields), EPOCH).explain()
    return f"{words[0].lower()}{words[1:]}" if len(words) <= CHARS_MAX else f"by {rule.text}"


def _even_step(field: str, size: int) -> int:
    """Return the step of a field such as `*/15`, or 0 if it has no step that divides `size` evenly."""
    found = re.fullmatch(r"[*0]/(\d+)", field)
    step = 1 if field == "*" else int(found[1]) if found else 0
    return step if step and size % step == 0 else 0


def _expand_uneven_step(field: str, size: int) -> str:
    found = re.fullmatch(r"[*0]/(\d+)", field)
    if found is None or size % int(found[1]) == 0:
        return field
    return ",".join(map(str, range(0, size, int(found[1]))))


def _describe_days(first: datetime, days: int) -> str:
    weekday = WEEKDAYS[first.isoweekday() % 7].capitalize()
    if days == 7:
        return weekday
    size = f"{_pluralize(days // 7, 'week')} on {weekday}" if days % 7 == 0 else _pluralize(days, "day")
    return size if days == 1 else f"{size}, from {first:%Y-%m-%d}"


def _describe_months(first: datetime, months: int) -> str:
    if months % 12:
        since = f", from {first:%Y-%m}" if months > 1 else ""
        return f"on day {first.day} every {_pluralize(months, 'month')}{since}"
    since = f", from {first.year}" if months > 12 else ""
    return f"on {first.day} {MONTHS[first.month - 1].capitalize()} every {_pluralize(months // 12, 'year')}{since}"


def _pluralize(count: int, unit: str) -> str:
    return unit if count == 1 else f"{count} {unit}s"


def _format_time(moment: int, zone: str) -> str:
    return f"{local_time_at(moment, zone_of(zone))[0]:%Y-%m-%d %H:%M}"
