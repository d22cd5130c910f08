"""Marks: up to where the due times of a rule are decided."""

from __future__ import annotations

from datetime import UTC, datetime

from msgspec import Struct

from node.features.triggers.recurrence.clock_changes import local_time_at, local_to_timestamp
from node.features.triggers.recurrence.zones import read_zone


class Watermark(Struct, frozen=True, array_like=True, gc=False):
    """A time on the clocks of a zone, to the minute where its seconds are 0. It may be one that a clock change skips:
    a rule of 02:30 has its mark there also on a day without a 02:30.

    Being local, it stays right when the rules of a zone change: 02:30 is decided, at whatever moment it was. A rule
    that counts the time that passes has its marks in UTC, with a Z at the end.
    """

    local: str  # "2027-10-31T02:30"; sorts by time, but for an hour that comes twice
    again: bool = False  # the clocks show it for the second time, after they went back


def local_watermark(local: datetime, again: bool = False) -> Watermark:
    return Watermark(local.isoformat(timespec="seconds" if local.second else "minutes"), again)


def utc_watermark(moment: int) -> Watermark:
    return Watermark(local_watermark(datetime.fromtimestamp(moment, UTC).replace(tzinfo=None)).local + "Z")


def watermark_at(moment: float, zone: str) -> Watermark:
    """Where a rule begins that is made at this moment (Unix seconds): it never starts the past. Raises WhenInvalid for
    an unknown zone.
    """
    return local_watermark(*local_time_at(moment, read_zone(zone)))


def watermark_local_time(watermark: Watermark, zone: str) -> tuple[datetime, bool]:
    """The local time of a mark, and whether it comes for the second time."""
    local = datetime.fromisoformat(watermark.local)
    return (
        (local, watermark.again)
        if local.tzinfo is None
        else local_time_at(local.timestamp(), read_zone(zone))
    )


def watermark_timestamp(watermark: Watermark, zone: str) -> float:
    """Unix seconds of a mark; of one that was skipped, the first moment after the gap."""
    local = datetime.fromisoformat(watermark.local)
    return (
        local_to_timestamp(local, read_zone(zone), watermark.again)
        if local.tzinfo is None
        else local.timestamp()
    )
