"""Recognizes the cron dialects of other tools, and suggests the five-field equivalent if there is one.

- Quartz has seconds first, `?` for the day or the weekday, Sunday = 1, and an optional year at the end.
- AWS has no seconds, but a year. It uses `?` and weekdays like Quartz.
- Spring, Azure and node-cron have seconds first and Sunday = 0, like crontab. Spring also has `?`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from node.features.triggers.recurrence.cron_fields import MONTHS, WEEKDAYS, normalize_fields
from node.features.triggers.recurrence.errors import WhenInvalid

_NAMES: Final = "|".join(name[:3] for name in (*WEEKDAYS, *MONTHS))
_FIELD: Final = re.compile(rf"([\d*?/,#LW-]|{_NAMES})+", re.ASCII)
_WEEKDAY: Final = re.compile(r"(\d|[A-Z]{3})(?:-(\d|[A-Z]{3}))?(L|#\d)?(/\d)?", re.ASCII)
_ANY: Final = ("*", "?")
_FIVE: Final = "write five fields: minute, hour, day, month, weekday"
_FROM: Final = {1: "from Quartz, where Sunday is 1", 0: "from Spring, where Monday is 1"}


def explain_unsupported_cron(given: Sequence[str], path: str) -> str:
    """Return why an expression is rejected, with the equivalent five fields if they exist."""
    fields = [field.upper() for field in given]
    known = [_FIELD.fullmatch(field) is not None for field in fields]
    if len(fields) > 5 and all(known[:5]) and not all(known):
        return f'write only the five fields: "{" ".join(given[:5])}"'
    if not 5 <= len(fields) <= 7 or not all(known):
        return f'{_FIVE}, such as "0 2 * * MON-FRI"; this has {len(fields)}'
    has_year = len(fields) == 7 or (len(fields) == 6 and _ends_with_year(fields))
    year = fields.pop() if has_year else "*"
    seconds = fields.pop(0) if len(fields) == 6 else "0"
    if year not in _ANY:
        return f'{_FIVE}. A year ({year}) is not supported; for one-time runs, use {{"at": ["2027-01-04T08:00"]}}'
    if fields[2] not in _ANY and fields[4] not in _ANY:
        both = f"{fields[2]} and {fields[4]}"
        return (
            f"{_FIVE}. Setting both a day and a weekday ({both}) is ambiguous here: crontab runs when either "
            "matches, and other tools when both match"
        )
    sundays = (1,) if has_year else (1, 0) if "?" in fields else (0,)
    try:
        write = _translate(fields, sundays, path)
    except WhenInvalid as error:
        return f"{_FIVE}; {error}"
    if seconds.strip("0"):
        return (
            f"{_FIVE}. Seconds ({seconds}) are not supported: a schedule starts at most once a minute. The "
            f"closest expression is {write}"
        )
    return f"uses the syntax of another tool: write {write}"


def _translate(fields: Sequence[str], sundays: Sequence[int], path: str) -> str:
    """Return the five fields for each numbering of Sunday that gives a different result. Raises `WhenInvalid`."""
    found: dict[str, str] = {}
    failed = None
    for sunday in sundays:
        five = ["*" if field == "?" else field for field in fields[:4]] + [_weekdays(fields[4], sunday)]
        try:
            normalize_fields(five, path)
        except WhenInvalid as error:
            failed = error
        else:
            found[f'"{" ".join(five)}"'] = _FROM[sunday]
    if failed is not None and not found:
        raise failed
    return ", or ".join(f"{five} if it is {tool}" if len(found) > 1 else five for five, tool in found.items())


def _ends_with_year(fields: Sequence[str]) -> bool:
    """Return whether the last of six fields is a year. A `?` shows where the day and weekday fields are."""
    return "?" in (fields[2], fields[4]) or re.search(r"\d{4}", fields[5]) is not None


def _weekdays(text: str, sunday: int) -> str:
    """Replace weekday numbers with names. `sunday` is the dialect's number for Sunday."""
    return ",".join(_weekday(term, sunday) for term in text.split(","))


def _weekday(term: str, sunday: int) -> str:
    if term == "?" or (term == "L" and sunday):
        return "*" if term == "?" else "SAT"  # the last day of the week
    found = _WEEKDAY.fullmatch(term)
    if found is None:
        return term
    first, last, special, step = found.groups(default="")
    if step and not last:
        last = "SAT" if sunday else "SUN"
    days = [WEEKDAYS[(int(day) - sunday) % 7][:3] if day.isdigit() else day for day in (first, last) if day]
    return "-".join(days) + special + step
