"""Converts the five fields of a crontab expression to the form that `cronsim` accepts.

Input that `cronsim` accepts but that is surely a mistake, such as a step of 90 minutes, is rejected with a suggestion.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from node.features.triggers.recurrence.errors import WhenInvalid


class CronField(NamedTuple):
    """The range of a cron field. `names[0]` is the name of the value `first`.

    `size` counts distinct values: weekdays have eight numbers for seven days, because both 0 and 7 are Sunday.
    """

    name: str
    first: int
    last: int
    size: int
    names: tuple[str, ...] = ()


WEEKDAYS: Final = ("SUNDAY", "MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY")
MONTHS: Final = (
    *("JANUARY", "FEBRUARY", "MARCH", "APRIL", "MAY", "JUNE", "JULY", "AUGUST"),
    *("SEPTEMBER", "OCTOBER", "NOVEMBER", "DECEMBER"),
)
MINUTE: Final = CronField("minute", 0, 59, 60)
HOUR: Final = CronField("hour", 0, 23, 24)
DAY: Final = CronField("day", 1, 31, 31)
MONTH: Final = CronField("month", 1, 12, 12, MONTHS)
WEEKDAY: Final = CronField("weekday", 0, 7, 7, WEEKDAYS)
FIELDS: Final = (MINUTE, HOUR, DAY, MONTH, WEEKDAY)

_EVERY: Final = {MINUTE: "m", HOUR: "h", DAY: "d", MONTH: "mo", WEEKDAY: "d"}
_JENKINS: Final = re.compile(r"H(\(.*\))?(/\d+)?")


def normalize_fields(fields: Sequence[str], path: str) -> str:
    """Return the five fields as an expression for `cronsim`. Raises `WhenInvalid`."""
    return " ".join(
        ",".join(_normalize_term(field, term, path) for term in given.upper().split(","))
        for field, given in zip(FIELDS, fields, strict=True)
    )


def _normalize_term(field: CronField, text: str, path: str) -> str:
    """Normalize one item of a comma-separated field."""
    if (special := _normalize_special(field, text, path)) is not None:
        return special
    base, slash, given = text.partition("/")
    step = _parse_step(field, given, path) if slash else 1
    if base == "*":
        return f"*/{step}" if slash else "*"
    first, dash, last = base.partition("-")
    start = parse_field_value(field, first, path)
    if not dash:
        return f"{start}/{step}" if slash else str(start)
    end = parse_field_value(field, last, path)
    if start <= end:
        return f"{start}-{end}/{step}" if slash else f"{start}-{end}"
    # The range wraps around, as in FRI-MON or the hours 22-2.
    numbers = range(start - field.first, start - field.first + (end - start) % field.size + 1, step)
    return ",".join(str(field.first + number % field.size) for number in numbers)


def _normalize_special(field: CronField, text: str, path: str) -> str | None:
    """Normalize terms such as `L`, `LW`, `5L` and `FRI#2`. Return None for an ordinary term."""
    if _JENKINS.fullmatch(text):
        advice = (
            f'"{text}" is Jenkins syntax: write a number, and use "spread" to stop schedules from all '
            "starting at once"
        )
        raise WhenInvalid(path, advice)
    if field is WEEKDAY and (found := re.fullmatch(r"(.+)#([1-5])", text)):
        return f"{parse_field_value(field, found[1], path)}#{found[2]}"
    if field is WEEKDAY and text.endswith("L"):
        if text == "L":
            raise WhenInvalid(
                path, 'the weekday "L" needs a day: for example, FRIL is the last Friday of the month'
            )
        return f"{parse_field_value(field, text[:-1], path)}L"
    if field is DAY and text in ("L", "LW"):
        return text
    if field is DAY and re.fullmatch(r"L-\d+|\d+W", text):
        known = "L is the last day of the month, and LW is its last weekday (Monday to Friday)"
        raise WhenInvalid(path, f'the day "{text}" is not supported; {known}')
    return None


def _parse_step(field: CronField, text: str, path: str) -> int:
    if not (text.isascii() and text.isdigit() and int(text[:9])):
        raise WhenInvalid(path, f'the {field.name} needs a number of at least 1 after the "/", not "{text}"')
    step = int(text[:9])
    if step > field.size:
        instead = f'; use {{"every": "{step}{_EVERY[field]}"}} instead'
        raise WhenInvalid(
            path, f"a step of {step} does not fit into the {field.size} values of the {field.name}{instead}"
        )
    return step


def parse_field_value(field: CronField, text: str, path: str) -> int:
    if text.isascii() and text.isdigit() and len(text) < 9 and field.first <= int(text) <= field.last:
        return int(text)
    named = [number for number, name in enumerate(field.names, field.first) if name.startswith(text)]
    if len(text) >= 3 and named:
        return named[0]
    names = f", or {field.names[0][:3]} to {field.names[-1][:3]}" if field.names else ""
    midnight = "; midnight is 0" if field is HOUR and text == "24" else ""
    raise WhenInvalid(
        path, f'the {field.name} must be {field.first} to {field.last}{names}, not "{text}"{midnight}'
    )
