"""Clock changes: when the clocks of a zone show a time, which times they skip, and which they show twice.

Local times are `datetime`s without a zone, moments are whole Unix seconds.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from enum import Enum
from functools import lru_cache
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from tzdata import IANA_VERSION

TZDATA_VERSION: Final = IANA_VERSION  # such as "2026f"; a later version sorts behind it

EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 (local time)
_SECOND: Final = timedelta(seconds=1)


class LocalTimeKind(Enum):
    """How often the clocks show a local time."""

    ONCE = 1
    SKIPPED = 0
    TWICE = 2


class ResolvedLocalTime(NamedTuple):
    """When the clocks show a local time. `since <= local < until` is what the change skips or repeats with it."""

    kind: LocalTimeKind
    at: int  # the first time, or the first moment after the gap
    again_at: int  # the second time; else as `at`
    since: datetime
    until: datetime


@lru_cache(1024)  # a due time is looked at as the next one, and then as the last
def resolve_local_time(local: datetime, zone: ZoneInfo) -> ResolvedLocalTime:
    before = _offset(local.replace(tzinfo=zone, fold=0))
    after = _offset(local.replace(tzinfo=zone, fold=1))
    seconds = (local - EPOCH) // _SECOND
    if before == after:
        return ResolvedLocalTime(LocalTimeKind.ONCE, seconds - before, seconds - before, local, local)
    # The clocks change between the two readings: at the first moment that has the new offset.
    first, last = sorted((seconds - before, seconds - after))
    moments = range(first, last + 1)
    change = moments[bisect_left(moments, True, key=lambda moment: offset_at(moment, zone) == after)]
    since, until = (EPOCH + (change + offset) * _SECOND for offset in sorted((before, after)))
    if before < after:
        return ResolvedLocalTime(LocalTimeKind.SKIPPED, change, change, since, until)
    return ResolvedLocalTime(LocalTimeKind.TWICE, first, last, since, until)


def local_to_timestamp(local: datetime, zone: ZoneInfo, again: bool = False) -> int:
    """When the clocks show this; where they skip it, the first moment after the gap."""
    found = resolve_local_time(local, zone)
    return found.again_at if again else found.at


def local_time_at(moment: float, zone: ZoneInfo) -> tuple[datetime, bool]:
    """What the clocks show at a moment, and whether for the second time."""
    local = datetime.fromtimestamp(moment // 1, UTC).astimezone(zone)
    return local.replace(tzinfo=None, fold=0), bool(local.fold)


def next_occurrence(
    following: Callable[[datetime], datetime | None],
    zone: ZoneInfo,
    local: datetime,
    *,
    again: bool,
    both: bool,
) -> tuple[datetime, bool] | None:
    """The next of a row of local times after `local`, and whether the clocks then show it for the second time.

    `following` gives the next of the row after a local time. What is skipped is due at the first moment after the gap,
    and all that is due at one moment is one. What is shown twice is due the first time, or `both` times.
    """
    resolved = resolve_local_time(local, zone)
    if resolved.kind is LocalTimeKind.TWICE:
        if not again and (found := _before(resolved.until, following(local))):
            return found, False
        # Then the clocks go back, and show all of it once more.
        if both and (
            found := _before(resolved.until, following(local if again else resolved.since - _SECOND))
        ):
            return found, True
        local = resolved.until - _SECOND
    elif resolved.kind is LocalTimeKind.SKIPPED:
        local = resolved.until
    found = following(local)
    return None if found is None else (found, False)


def clock_change_note(local: datetime, zone: ZoneInfo, *, again: bool = False, both: bool = False) -> str:
    """What people wonder about at a due time whose own time this is; mostly empty."""
    resolved = resolve_local_time(local, zone)
    if resolved.kind is LocalTimeKind.ONCE:
        return ""
    if resolved.kind is LocalTimeKind.TWICE:
        due = f"this is the {'second' if again else 'first'} time" if both else "due once"
        return f"{local:%H:%M} comes twice on this day: {due}"
    if resolved.until.date() == local.date():
        return f"{local:%H:%M} does not exist on this day: {resolved.until:%H:%M}"
    return f"{local:%Y-%m-%d %H:%M} does not exist: {resolved.until:%Y-%m-%d %H:%M}"


def _before(end: datetime, local: datetime | None) -> datetime | None:
    return local if local is not None and local < end else None


def _offset(local: datetime) -> int:
    return (local.utcoffset() or timedelta()) // _SECOND


def offset_at(moment: int, zone: ZoneInfo) -> int:
    return _offset(datetime.fromtimestamp(moment, zone))
