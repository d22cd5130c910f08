"""Periods by their names, in UTC: `2026-11`, `2026-11-03`, `2026-W48`, and `A..B`."""

from __future__ import annotations

import re
from datetime import UTC, date, datetime, timedelta
from typing import Final

from node.api.problems import invalid_query
from node.features.analytics.asking import moment_of

FORMS: Final = "2026-11, 2026-W48, 2026-11-03 or 2026-11-01..2026-11-07"
_NAMED: Final = re.compile(r"(\d{4})-(?:W(\d\d)|(\d\d)(?:-(\d\d))?)", re.ASCII)


def period_named(name: str, text: str) -> tuple[float, float]:
    """(since, until). Of `A..B` all of B is in it, unless that is a time. Raises ApiError, about the parameter
    `name`."""
    first, dots, last = (each.strip() for each in text.partition(".."))
    if not dots and not _NAMED.fullmatch(first):
        raise invalid_query(name, f"must have periods as {FORMS}, got {text[:50]!r}")
    since, until = _ends(name, first)[0], _ends(name, last if dots else first)[1]
    if since >= until:
        raise invalid_query(name, f"has a period that ends before it begins: {text[:80]!r}")
    return since, until


def _ends(name: str, text: str) -> tuple[float, float]:
    found = _NAMED.fullmatch(text)
    if found is None:
        return moment_of(name, text), moment_of(name, text)
    year, week, month, day = found.groups()
    try:
        if week:
            first = date.fromisocalendar(int(year), int(week), 1)
            after = first + timedelta(weeks=1)
        else:
            first = date(int(year), int(month), int(day or 1))
            after = first + timedelta(days=1) if day else (first + timedelta(days=31)).replace(day=1)
    except (ValueError, OverflowError):
        raise invalid_query(name, f"has {text!r}, which is not in the calendar") from None
    return _midnight(first), _midnight(after)


def _midnight(day: date) -> float:
    return datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp()
