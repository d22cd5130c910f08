"""Texts that are dates and times.

`read_moment` takes RFC 3339, whose `t` and `z` may be small letters and whose second may be 60, and the rest of ISO
8601 that Python reads (`2026-01-31`, `20260131T1200`, `2026-W05`). `read_mail_date` takes the dates of mails and HTTP
headers (RFC 5322). Both give a datetime without a zone where the text names none: what that means is up to the caller.

A leap second is the one after 23:59:59 UTC, and no computer's calendar has a place for it: it counts as midnight, as in
Unix time.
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
_NAMED_ZONE = re.compile(r"[:.][0-9]{1,2}\s*([A-Za-z]+)\s*(?:\(.*|[0-9]{4}\s*)?\Z", re.DOTALL)
"""Behind the time of day, and before a comment or, as `date` prints it, the year."""


class AmbiguousDatetime(ValueError):
    """Nearly a time. The text says, for people, what is wrong with it."""


def parse_iso_datetime(text: str) -> datetime:
    """The time of an ISO 8601 text. Raises ValueError."""
    text = text.strip()
    if (
        len(text) > 8 and text[:9].isdigit()
    ):  # Python would find a year in Unix time: 1712031112345 is of 2024
        raise AmbiguousDatetime("digits alone are no time; Unix seconds are a number, not a text")
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        return _with_leap_second(text.upper(), datetime.fromisoformat)


def parse_mail_date(text: str) -> datetime:
    """The time of `Sat, 31 Jan 2026 12:00:00 +0100`. Raises ValueError, also for a zone whose name says no offset."""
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
    """Whether a text is a `date-time` of RFC 3339, with its zone, to the letter."""
    if _DATE_TIME.fullmatch(text.upper()) is None:
        return False
    try:
        parse_iso_datetime(text)
    except ValueError:
        return False
    return True
