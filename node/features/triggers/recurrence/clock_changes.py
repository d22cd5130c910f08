"""Converts between local and Unix time across clock changes, which skip or repeat local times.

Local times are naive `datetime`s. Unix times (`moment`) are whole seconds.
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

TZDATA_VERSION: Final = IANA_VERSION  # For example "2026f". Newer versions sort later.

EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 (local time)
_SECOND: Final = timedelta(seconds=1)


class LocalTimeKind(Enum):
    """The number of times that a local time occurs."""

    ONCE = 1
    SKIPPED = 0
    TWICE = 2


class ResolvedLocalTime(NamedTuple):
    """The Unix times of a local time. `since <= local < until` is the skipped or repeated range around it."""

    kind: LocalTimeKind
    at: int  # The first occurrence, or the end of the gap.
    again_at: int  # The second occurrence if there is one, or else `at`.
    since: datetime
    until: datetime


@lru_cache(1024)  # Each scheduled time is resolved twice: as the next one, and then as the previous one.
def resolve_local_time(local: datetime, zone: ZoneInfo) -> ResolvedLocalTime:
    before = _offset(local.replace(tzinfo=zone, fold=0))
    after = _offset(local.replace(tzinfo=zone, fold=1))
    seconds = (local - EPOCH) // _SECOND
    if before == after:
        return ResolvedLocalTime(LocalTimeKind.ONCE, seconds - before, seconds - before, local, local)
    # The change lies between the two interpretations. Find the first second with the new offset.
    first, last = sorted((seconds - before, seconds - after))
    moments = range(first, last + 1)
    change = moments[bisect_left(moments, True, key=lambda moment: offset_at(moment, zone) == after)]
    since, until = (EPOCH + (change + offset) * _SECOND for offset in sorted((before, after)))
    if before < after:
        return ResolvedLocalTime(LocalTimeKind.SKIPPED, change, change, since, until)
    return ResolvedLocalTime(LocalTimeKind.TWICE, first, last, since, until)


def local_to_timestamp(local: datetime, zone: ZoneInfo, again: bool = False) -> int:
    """Return the Unix time of a local time. A skipped time maps to the end of the gap."""
    found = resolve_local_time(local, zone)
    return found.again_at if again else found.at


def local_time_at(moment: float, zone: ZoneInfo) -> tuple[datetime, bool]:
    """Return the local time at a Unix time, and whether it is the second occurrence of that local time."""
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
    """Return the next local time of a sequence after `local`, and whether it is a second occurrence.

    `following` returns the sequence's next element after a local time. Skipped times are due at the end of the gap, and
    times that are due at the same instant count as one. A repeated time is due at its first occurrence, or at each if
    `both` is set.
    """
    resolved = resolve_local_time(local, zone)
    if resolved.kind is LocalTimeKind.TWICE:
        if not again and (found := _before(resolved.until, following(local))):
            return found, False
        # Then the clocks go back, and the whole range repeats.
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
    """Return a note for users if a clock change skips or repeats this local time, or else ""."""
    resolved = resolve_local_time(local, zone)
    if resolved.kind is LocalTimeKind.ONCE:
        return ""
    if resolved.kind is LocalTimeKind.TWICE:
        due = f"this is the {'second' if again else 'first'} occurrence" if both else "it runs once"
        return f"{local:%H:%M} occurs twice on this day: {due}"
    if resolved.until.date() == local.date():
        return f"{local:%H:%M} does not exist on this day: moved to {resolved.until:%H:%M}"
    return f"{local:%Y-%m-%d %H:%M} does not exist: moved to {resolved.until:%Y-%m-%d %H:%M}"


def _before(end: datetime, local: datetime | None) -> datetime | None:
    return local if local is not None and local < end else None


def _offset(local: datetime) -> int:
    return (local.utcoffset() or timedelta()) // _SECOND


def offset_at(moment: int, zone: ZoneInfo) -> int:
    return _offset(datetime.fromtimestamp(moment, zone))
