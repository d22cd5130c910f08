"""Parses named periods in UTC: `2026-11`, `2026-11-03`, `2026-W48` and `A..B`."""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, timedelta
from typing import Final

from node.api.responses.problems import invalid_query
from node.api.shared.times import parse_time_parameter

PERIOD_FORMATS: Final = "2026-11, 2026-W48, 2026-11-03 or 2026-11-01..2026-11-07"
_NAMED: Final = re.compile(r"(\d{4})-(?:W(\d\d)|(\d\d)(?:-(\d\d))?)", re.ASCII)


def parse_named_period(name: str, text: str) -> tuple[float, float]:
    """Return (since, until) for a named period. Raises an ApiError about the parameter `name`.

    `A..B` includes all of B, unless B is a point in time.
    """
    first, dots, last = (each.strip() for each in text.partition(".."))
    if not dots and not _NAMED.fullmatch(first):
        raise invalid_query(name, f"must have periods of the form {PERIOD_FORMATS}, got {text[:50]!r}")
    since, until = _parse_range(name, first)[0], _parse_range(name, last if dots else first)[1]
    if since >= until:
        raise invalid_query(name, f"has a period that ends before it starts: {text[:80]!r}")
    return since, until


def _parse_range(name: str, text: str) -> tuple[float, float]:
    found = _NAMED.fullmatch(text)
    if found is None:
        return parse_time_parameter(name, text), parse_time_parameter(name, text)
    year, week, month, day = found.groups()
    try:
        if week:
            first = date.fromisocalendar(int(year), int(week), 1)
            after = first + timedelta(weeks=1)
        else:
            first = date(int(year), int(month), int(day or 1))
            after = first + timedelta(days=1) if day else (first + timedelta(days=31)).replace(day=1)
    except ValueError, OverflowError:
        raise invalid_query(name, f"has {text!r}, which is not a valid date") from None
    return _midnight(first), _midnight(after)


def _midnight(day: date) -> float:
    return datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp()
