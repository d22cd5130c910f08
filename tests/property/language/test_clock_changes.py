"""Dates over every clock change from 2020 to 2030, of all zones, against `zoneinfo`.

A normal run takes one zone for each set of rules, and the days around each change. `THAIYYAL_ENDURANCE=1` takes every
zone, every hour and more distances.
"""

from __future__ import annotations

import os
import zoneinfo
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from importlib.resources import files

import pytest

from node.language.v2.expressions import dates

pytestmark = pytest.mark.also_in("endurance-sizes")

ENDURANCE = bool(os.environ.get("THAIYYAL_ENDURANCE"))
DAYS = (1, -1, 7, -30, 365) if ENDURANCE else (1, -1)
HOURS = range(-26, 27) if ENDURANCE else (-48, -24, -23, -2, -1, 0, 1, 25)
CHANGES_MIN = 1500
"""The minimum number of clock changes to find, so that the test cannot pass without checking any."""


def names() -> Iterator[str]:
    """Yield one zone name for each distinct set of rules, or all names in an endurance run."""
    seen: set[bytes] = set()
    package = files("tzdata")
    for name in (package / "zones").read_text().split():
        rules = package.joinpath("zoneinfo", *name.split("/")).read_bytes()
        if ENDURANCE or rules not in seen:
            seen.add(rules)
            yield name


def changes(zone: zoneinfo.ZoneInfo) -> Iterator[datetime]:
    """The hours in which the offset changes."""
    day, end = datetime(2020, 1, 1, tzinfo=UTC), datetime(2031, 1, 1, tzinfo=UTC)
    offset = day.astimezone(zone).utcoffset()
    while day < end:
        day += timedelta(days=1)
        if day.astimezone(zone).utcoffset() != offset:
            hour = day - timedelta(days=1)
            while hour.astimezone(zone).utcoffset() == offset:
                hour += timedelta(hours=1)
            offset = day.astimezone(zone).utcoffset()
            yield hour


@pytest.fixture(autouse=True)
def zones_of_the_package() -> Iterator[None]:
    zoneinfo.reset_tzpath(to=[])
    zoneinfo.ZoneInfo.clear_cache()
    yield
    zoneinfo.reset_tzpath()
    zoneinfo.ZoneInfo.clear_cache()


@pytest.mark.slow
@pytest.mark.timeout(3600 if ENDURANCE else 300)
def test_a_day_added_is_the_next_day_at_the_same_hour() -> None:
    seen = 0
    for name in names():
        zone = zoneinfo.ZoneInfo(name)
        for change in changes(zone):
            seen += 1
            for hours in HOURS:
                start = change + timedelta(hours=hours, minutes=-30)
                for days in DAYS:
                    expected = (start.astimezone(zone) + timedelta(days=days)).astimezone(UTC)
                    moved = dates.add(start, days, "day", name)
                    assert (moved, moved.utcoffset()) == (expected, expected.astimezone(zone).utcoffset()), (
                        name,
                        start,
                        days,
                    )
                    assert dates.add(start, days * 24, "hour", name) == start + timedelta(days=days)
            day = dates.start_of(change, "day", name)
            shown, before = day.astimezone(zone), (day - timedelta(seconds=1)).astimezone(zone)
            assert shown.date() == change.astimezone(zone).date() != before.date(), (name, change)
    assert seen > CHANGES_MIN


@pytest.mark.parametrize("name", ["Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "Africa/Cairo"])
@pytest.mark.parametrize("unit", ["day", "week", "month", "year"])
def test_a_difference_is_the_largest_count_that_can_be_added_without_overshooting(
    name: str, unit: str
) -> None:
    for change in changes(zoneinfo.ZoneInfo(name)):
        for hours in (-1000, -49, -24, -1, 0, 1, 23, 24, 25, 700, 9000):
            start, end = change + timedelta(minutes=7), change + timedelta(hours=hours)
            count = dates.difference(end, start, unit, name)
            sign = 1 if end >= start else -1
            reached, beyond = (dates.add(start, count + more, unit, name) for more in (0, sign))
            assert sign * (end - reached) >= timedelta(0), (change, hours)
            assert sign * (beyond - end) > timedelta(0), (change, hours)
