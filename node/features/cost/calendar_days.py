"""Converts between ISO dates and UTC day numbers, counted from 1970."""

from __future__ import annotations

import re
from datetime import date
from typing import Annotated, Final

from node.schema.json_fields import Convert, Schema

_EPOCH_ORDINAL: Final = date(1970, 1, 1).toordinal()


def parse_day(text: str) -> int:
    """Parse a date such as `2026-12-01`. Raises ValueError, with a message that is meant to follow a field name."""
    try:
        day = date.fromisoformat(text).toordinal() - _EPOCH_ORDINAL
    except ValueError:
        day = -1
    if day < 0:
        raise ValueError(f"must be a date (UTC) such as 2026-12-01, got {text[:50]!r}")
    return day


def parse_month(text: str) -> range:
    """Return the days of a month such as `2026-12`. Raises ValueError, like `parse_day`."""
    found = re.fullmatch(r"(19[7-9][0-9]|[2-8][0-9]{3})-(0?[1-9]|1[0-2])", text)
    if found is None:
        raise ValueError(f"must be a month such as 2026-12, got {text[:50]!r}")
    return month_containing(date(int(found[1]), int(found[2]), 1).toordinal() - _EPOCH_ORDINAL)


def month_containing(day: int) -> range:
    """Return all days of the month that contains this day."""
    first = date.fromordinal(_EPOCH_ORDINAL + day).replace(day=1)
    following = date(first.year + first.month // 12, first.month % 12 + 1, 1)
    return range(first.toordinal() - _EPOCH_ORDINAL, following.toordinal() - _EPOCH_ORDINAL)


def day_text(day: int) -> str:
    """Format a day number as an ISO date, such as `2026-12-01`."""
    return date.fromordinal(_EPOCH_ORDINAL + day).isoformat()


Day = Annotated[int, Convert(day_text), Schema(format="date")]
"""A day number, which the API shows as an ISO date."""
