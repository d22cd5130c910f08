"""Parses the times in API requests and command options. docs/reference/api.md lists the formats."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, tzinfo
from typing import Final

from node.language.datetimes import parse_iso_datetime

_DURATION: Final = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,3})?)(s|m|min|h|d)?")
_UNITS_S: Final = {None: 1, "s": 1, "m": 60, "min": 60, "h": 3600, "d": 86400}


def parse_time(text: str, *, now: float) -> float:
    """Parse a date, a time, or a duration before `now` (`2h`) into Unix time. Raises `ValueError`.

    A duration needs its unit, because a number alone could also be a year or a Unix time.
    """
    if text.strip()[-1:].isalpha():
        with suppress(ValueError):
            return now - duration_s(text)
    return parse_absolute_time(text).timestamp()


def parse_absolute_time(text: str, zone: tzinfo = UTC) -> datetime:
    """Parse an ISO 8601 date or time, which is in `zone` unless it has an offset. Raises `ValueError`."""
    before, _, offset = text.strip().rpartition(" ")
    parsed = None
    if "T" in before.upper():  # In a URL, an unescaped `+` arrives as a space.
        with suppress(ValueError):
            parsed = parse_iso_datetime(f"{before}+{offset}")
    parsed = parsed or parse_iso_datetime(text)
    return parsed if parsed.tzinfo else parsed.replace(tzinfo=zone)


def duration_s(text: str) -> float:
    """Convert `90`, `90s`, `5m`, `2h` or `1d` to seconds. Raises `ValueError` for anything else."""
    found = _DURATION.fullmatch(text.strip().lower())
    if found is None:
        raise ValueError(
            f"{text!r} is not a duration; use a number of seconds, or a value such as 90s, 5m, 2h or 1d"
        )
    return float(found[1]) * _UNITS_S[found[2]]
