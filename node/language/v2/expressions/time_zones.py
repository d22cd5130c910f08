"""Time zones by their IANA names, such as `Asia/Bangkok`.

Their rules come from the package `tzdata` and never from the files of the host: nodes with the same packages agree. A
time on the calendar that a clock change skips counts as the clock before the change says (02:30 is 03:30), and of two
that it repeats the first one is meant.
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
    """All names that there are, also the old ones."""
    return frozenset((files("tzdata") / "zones").read_text("utf-8").split())


@lru_cache(1024)
def zone_of(name: str) -> ZoneInfo:
    """Raises ExpressionError."""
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
    """The same moment with the offset that the zone then has. RFC 3339 writes whole minutes, and before 1972 some
    offsets had seconds: rounded up, midnight stays in its day."""
    offset = instant.astimezone(zone).utcoffset() or timedelta()
    return instant.astimezone(timezone(-(-offset // timedelta(minutes=1)) * timedelta(minutes=1)))


def from_local_time(local_time: datetime, zone: ZoneInfo) -> datetime:
    """The moment at which the clocks of the zone show this (`wall` has no zone), with the offset of then."""
    return with_offset(local_time.replace(tzinfo=zone, fold=0).astimezone(UTC), zone)
