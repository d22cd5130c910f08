"""Parses date and time strings.

`parse_iso_datetime` accepts RFC 3339, including lowercase `t` and `z` and second 60, and the other ISO 8601 forms that
Python reads (`2026-01-31`, `20260131T1200`, `2026-W05`). It ignores a zone name after the offset. `parse_mail_date`
accepts the dates of emails and HTTP headers (RFC 5322). If the string has no time zone, both return a naive datetime
for the caller to interpret.

A leap second follows 23:59:59 UTC. `datetime` cannot represent it, so it counts as midnight, as in Unix time.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import datetime, timedelta
from email.utils import parsedate_to_datetime

_LEAP = re.compile(r"(.*[ T][0-9]{2}:?[0-9]{2}:?)60((?:[^0-9].*)?)", re.DOTALL)
_DATE_TIME = re.compile(
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(?:\.[0-9]+)?(?:Z|[+-][0-9]{2}:[0-9]{2})"
)
_ZONE_SUFFIX = re.compile(rf"({_DATE_TIME.pattern})\[[A-Za-z0-9_./+-]+\]")
_NAMED_ZONE = re.compile(r"[:.][0-9]{1,2}\s*([A-Za-z]+)\s*(?:\(.*|[0-9]{4}\s*)?\Z", re.DOTALL)
"""Matches a zone name after the time of day, before an optional comment or year (as `date` prints it)."""


class AmbiguousDatetime(ValueError):
    """A string is almost a valid time. The message tells the user what is wrong."""


def without_zone_name(text: str) -> str:
    """Remove the RFC 9557 suffix of a time such as `2026-01-31T12:00:00+01:00[Europe/Berlin]`."""
    found = text.endswith("]") and _ZONE_SUFFIX.fullmatch(text)
    return found[1] if found else text


def parse_iso_datetime(text: str) -> datetime:
    """Parse an ISO 8601 string. Raises `ValueError`."""
    text = without_zone_name(text.strip())
    # Python would read the Unix time 1712031112345 (in 2024) as a date in 1712.
    if len(text) > 8 and text[:9].isdigit():
        raise AmbiguousDatetime("pass Unix seconds as a number, not as a string of digits")
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        return _with_leap_second(text.upper(), datetime.fromisoformat)


def parse_mail_date(text: str) -> datetime:
    """Parse a date such as `Sat, 31 Jan 2026 12:00:00 +0100`.

    Raises `ValueError` if it is invalid, or if its zone name has no known offset.
    """
    try:
        parsed = _with_leap_second(text, parsedate_to_datetime)
    except (TypeError, IndexError, OverflowError) as error:
        raise ValueError(f"{text[:60]!r} is not a date") from error
    zone = _NAMED_ZONE.search(text) if parsed.tzinfo is None else None
    if zone is not None:
        raise AmbiguousDatetime(f"the zone {zone[1][:20]!r} says no offset from UTC; write +0100 or the like")
    return parsed


def _with_leap_second(text: str, read: Callable[[str], datetime]) -> datetime:
    found = _LEAP.fullmatch(text)
    if found is None:
        return read(text)
    parsed = read(f"{found[1]}59{found[2]}")
    in_utc = parsed - (parsed.utcoffset() or timedelta())
    if (in_utc.hour, in_utc.minute) != (23, 59):
        raise AmbiguousDatetime("there is a second 60 only after 23:59:59 UTC")
    try:
        return parsed + timedelta(seconds=1)
    except OverflowError as error:
        raise ValueError("the year 10000 is out of range") from error


def is_date_time(text: str) -> bool:
    """Return whether a string is a strict RFC 3339 `date-time`, including its zone."""
    if _DATE_TIME.fullmatch(text.upper()) is None:
        return False
    try:
        parse_iso_datetime(text)
    except ValueError:
        return False
    return True
