"""Looks up time zones by IANA name, such as `Asia/Bangkok`.

The rules come from the `tzdata` package, never from the host, so nodes with the same packages agree. A local time that
a clock change skips uses the earlier offset (02:30 becomes 03:30). A repeated local time means its first occurrence.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone
from difflib import get_close_matches
from functools import cache, lru_cache
from importlib.resources import files
from zoneinfo import ZoneInfo

from node.language.v2.expressions.scope import ExpressionError


@cache
def zone_names() -> frozenset[str]:
    """Return all zone names, including deprecated ones."""
    return frozenset((files("tzdata") / "zones").read_text("utf-8").split())


@lru_cache(1024)
def zone_of(name: str) -> ZoneInfo:
    """Return the zone with this name. Raises `ExpressionError` if it is unknown."""
    if name not in zone_names():
        known = {known.lower(): known for known in sorted(zone_names())}
        suggestions = get_close_matches(name[:100].lower(), known, n=1)
        hint = (
            f"did you mean {known[suggestions[0]]!r}?"
            if suggestions
            else 'use a name such as "Europe/Berlin" or "UTC"'
        )
        raise ExpressionError(f"unknown time zone {name[:100]!r}; {hint}")
    with files("tzdata").joinpath("zoneinfo", *name.split("/")).open("rb") as data:
        return ZoneInfo.from_file(data, key=name)


def with_offset(instant: datetime, zone: ZoneInfo) -> datetime:
    """Return the same instant with the zone's UTC offset at that time.

    RFC 3339 allows only whole minutes, but some offsets before 1972 had seconds. They are rounded up, so that midnight
    stays on the same day.
    """
    offset = instant.astimezone(zone).utcoffset() or timedelta()
    return instant.astimezone(timezone(-(-offset // timedelta(minutes=1)) * timedelta(minutes=1)))


def from_local_time(local_time: datetime, zone: ZoneInfo) -> datetime:
    """Convert a naive local time in the zone to an instant with the matching UTC offset."""
    return with_offset(local_time.replace(tzinfo=zone, fold=0).astimezone(UTC), zone)
