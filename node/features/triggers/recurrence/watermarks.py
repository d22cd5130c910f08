"""Watermarks, which record the point up to which a rule's scheduled times are decided."""

from __future__ import annotations

from datetime import UTC, datetime

from msgspec import Struct

from node.features.triggers.recurrence.clock_changes import local_time_at, local_to_timestamp
from node.features.triggers.recurrence.zones import read_zone


class Watermark(Struct, frozen=True, array_like=True, gc=False):
    """A local time up to which a schedule is decided. Seconds are omitted if they are 0.

    It can be a time that a clock change skips: a rule for 02:30 has its watermark there even on a day without a 02:30.
    Because it is local, it stays correct when the rules of a time zone change. A rule that counts elapsed time has
    watermarks in UTC, with a trailing Z.
    """

    local: str  # For example "2027-10-31T02:30". Sorts by time, except in a repeated hour.
    again: bool = False  # The second occurrence, after the clocks went back.


def local_watermark(local: datetime, again: bool = False) -> Watermark:
    return Watermark(local.isoformat(timespec="seconds" if local.second else "minutes"), again)


def utc_watermark(moment: int) -> Watermark:
    return Watermark(local_watermark(datetime.fromtimestamp(moment, UTC).replace(tzinfo=None)).local + "Z")


def watermark_at(moment: float, zone: str) -> Watermark:
    """Return the watermark at a Unix time. A new rule starts from it, so it never runs past times.

    Raises `WhenInvalid` for an unknown zone.
    """
    return local_watermark(*local_time_at(moment, read_zone(zone)))


def watermark_local_time(watermark: Watermark, zone: str) -> tuple[datetime, bool]:
    """Return the local time of a watermark, and whether it is the second occurrence of that time."""
    local = datetime.fromisoformat(watermark.local)
    return (
        (local, watermark.again)
        if local.tzinfo is None
        else local_time_at(local.timestamp(), read_zone(zone))
    )


def watermark_timestamp(watermark: Watermark, zone: str) -> float:
    """Return the Unix time of a watermark. A skipped local time maps to the end of the gap."""
    local = datetime.fromisoformat(watermark.local)
    return (
        local_to_timestamp(local, read_zone(zone), watermark.again)
        if local.tzinfo is None
        else local.timestamp()
    )
