"""Clock changes, against a naive search that looks at every minute that passes."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, time, timedelta
from functools import cache
from typing import NamedTuple

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.features.triggers.recurrence import RecurrenceRule, Watermark, parse_rule, watermark_at
from node.features.triggers.recurrence.rules import CronRule
from node.language.v2.expressions.time_zones import zone_of
from tests.seeds import examples
from tests.transcripts import transcribed

CHANGES = [
    ("Europe/Berlin", "2027-03-28"),
    ("Europe/Berlin", "2027-10-31"),
    ("Australia/Lord_Howe", "2017-04-02"),  # half an hour
    ("Australia/Lord_Howe", "2017-10-01"),
    ("Africa/Cairo", "2023-04-28"),  # at midnight
    ("Africa/Cairo", "2023-10-27"),
    ("Africa/Casablanca", "2024-03-10"),  # for Ramadan
    ("Africa/Casablanca", "2024-04-14"),
    ("Pacific/Apia", "2011-12-30"),  # the whole day is skipped
    ("America/Santiago", "2017-05-13"),  # the hour before midnight twice
    ("America/Santiago", "2017-08-13"),
]
MINUTE = timedelta(minutes=1)


class Minute(NamedTuple):
    """One elapsed minute. `skipped` holds the local minutes that a clock change skips just before it."""

    moment: int
    local: datetime
    again: bool
    skipped: tuple[datetime, ...]


@cache
def minutes(zone: str, day: str) -> list[Minute]:
    """Return every minute from two days before to two days after `day`."""
    found: list[Minute] = []
    rules = zone_of(zone)
    middle = int(datetime.fromisoformat(f"{day}T12:00Z").timestamp())
    before = None
    for moment in range(middle - 2 * 86_400, middle + 2 * 86_400, 60):
        shown = datetime.fromtimestamp(moment, rules)
        local = shown.replace(tzinfo=None, fold=0)
        gap = int((local - before) / MINUTE) - 1 if before is not None else 0
        skipped = tuple(local - count * MINUTE for count in range(max(gap, 0), 0, -1))
        found.append(Minute(moment, local, bool(shown.fold), skipped))
        before = local
    return found


def field(last: int) -> st.SearchStrategy[tuple[str, frozenset[int]]]:
    """Return a strategy for a cron field and the values that it matches."""
    number = st.integers(0, last)
    return st.one_of(
        st.just(("*", frozenset(range(last + 1)))),
        number.map(lambda one: (str(one), frozenset({one}))),
        st.lists(number, min_size=1, max_size=4).map(
            lambda some: (",".join(map(str, some)), frozenset(some))
        ),
        st.integers(2, last).map(lambda step: (f"*/{step}", frozenset(range(0, last + 1, step)))),
        st.tuples(number, number)
        .map(sorted)
        .map(lambda ends: (f"{ends[0]}-{ends[1]}", frozenset(range(ends[0], ends[1] + 1)))),
    )


def due_by_the_minute(
    cron: str, numbers: tuple[frozenset[int], frozenset[int]], passing: list[Minute]
) -> list[int]:
    def fits(local: datetime) -> bool:
        return local.minute in numbers[0] and local.hour in numbers[1]

    both = any(sign in cron for sign in "*-/")
    return [
        each.moment
        for each in passing
        if (fits(each.local) and (both or not each.again)) or any(map(fits, each.skipped))
    ]


def scheduled_timestamps(rule: RecurrenceRule, mark: Watermark, last: int) -> list[int]:
    found = []
    while (due := rule.after(mark)) is not None and due[1] <= last:
        mark = due[0]
        found.append(int(due[1]))
    return found


@pytest.mark.parametrize(("zone", "day"), CHANGES)
@settings(max_examples=examples(40), deadline=None)
@given(minute=field(59), hour=field(23), start=st.integers(-100, 100) | st.integers(-1440, 1440))
def test_no_scheduled_time_is_lost_or_duplicated(
    zone: str, day: str, minute: tuple[str, frozenset[int]], hour: tuple[str, frozenset[int]], start: int
) -> None:
    passing = minutes(zone, day)
    change = next(place for place, each in enumerate(passing) if each.skipped or each.again)
    passing = passing[change + start : change + start + 1440]
    cron = f"{minute[0]} {hour[0]}"
    expected = due_by_the_minute(cron, (minute[1], hour[1]), passing[1:])
    rule = parse_rule({"cron": f"{cron} * * *", "zone": zone})
    found = scheduled_timestamps(rule, watermark_at(passing[0].moment, zone), passing[-1].moment)
    assert found == expected


@pytest.mark.parametrize(("zone", "day"), CHANGES)
@settings(max_examples=50, deadline=None)
@given(
    other=st.sampled_from(["UTC", "Europe/Berlin", "Africa/Casablanca", "Asia/Tokyo", "Pacific/Auckland"]),
    clock=st.times(min_value=time(0, 1)),
    days=st.integers(0, 4),
)
def test_a_change_of_zone_rules_loses_and_doubles_no_day(
    zone: str, day: str, other: str, clock: time, days: int
) -> None:
    """When a node gets newer zone rules, the watermark stays and the new rules apply from there."""
    first = datetime.fromisoformat(day) - timedelta(2)
    rule = parse_rule({"cron": f"{clock.minute} {clock.hour} * * *", "zone": zone})
    assert isinstance(rule, CronRule)
    mark = Watermark(f"{first:%Y-%m-%dT00:00}")
    found = []
    for count in range(8):
        due = (rule if count < days else replace(rule, zone=other)).after(mark)
        assert due is not None
        mark = due[0]
        found.append(datetime.fromisoformat(mark.local).date())
    assert found == [first.date() + timedelta(count) for count in range(8)]


@pytest.mark.parametrize(("zone", "day"), CHANGES)
@settings(max_examples=50, deadline=None)
@given(size=st.integers(1, 3000), offset=st.integers(0, 10_000), place=st.integers(0, 4 * 1440 - 1))
def test_an_interval_in_minutes_follows_elapsed_time(
    zone: str, day: str, size: int, offset: int, place: int
) -> None:
    passing = minutes(zone, day)
    first = datetime.fromtimestamp(passing[0].moment - offset * 60, UTC)
    rule = parse_rule({"every": f"{size}m", "from": first.isoformat(), "zone": zone})
    due = rule.after(watermark_at(passing[place].moment, zone))
    for _ in range(4):
        assert due is not None
        assert (due[1] - first.timestamp()) % (size * 60) == 0
        following = rule.after(due[0])
        assert following is not None
        assert following[1] == due[1] + size * 60
        due = following


def test_a_rule_created_during_a_repeated_hour_waits_for_the_next_day() -> None:
    rule = parse_rule({"cron": "30 2 * * *", "zone": "Europe/Berlin"})
    due = rule.after(watermark_at(datetime.fromisoformat("2027-10-31T02:10+01:00").timestamp(), rule.zone))
    assert due is not None
    assert due[0] == Watermark("2027-11-01T02:30")


def test_times_affected_by_a_clock_change_have_a_note() -> None:
    def times_and_notes(when: dict[str, str], day: str) -> list[tuple[str, str]]:
        """Clock times of that day, and the notes."""
        rule = parse_rule(when)
        mark, found = Watermark(f"{day}T00:00"), []
        while (due := rule.after(mark)) is not None and due[0].local < f"{day}T04":
            mark = due[0]
            found.append((f"{datetime.fromtimestamp(due[1], zone_of(rule.zone)):%H:%M%z}", due[2]))
        return found

    berlin = {"zone": "Europe/Berlin"}
    assert times_and_notes({"cron": "30 2 * * *", **berlin}, "2027-03-28") == [
        ("03:00+0200", transcribed("02:30", "03:00"))
    ]
    assert times_and_notes({"cron": "30 2 * * *", **berlin}, "2027-10-31") == [
        ("02:30+0200", transcribed("02:30"))
    ]
    assert times_and_notes({"cron": "30 2-3 * * *", **berlin}, "2027-10-31") == [
        ("02:30+0200", transcribed("02:30")),
        ("02:30+0100", transcribed("02:30")),
        ("03:30+0100", ""),
    ]
    apia = parse_rule({"every": "1d", "from": "2011-12-01T02:00", "zone": "Pacific/Apia"})
    due = apia.after(Watermark("2011-12-29T02:00"))
    assert due is not None
    assert due[2] == transcribed("2011-12-30 02:00", "2011-12-31 00:00")
    hours = parse_rule({"every": "6h", "from": "2027-03-28T00:00", **berlin})
    notes = [
        due[2]
        for due in (hours.after(Watermark("2027-03-28T00:00")), hours.after(Watermark("2027-03-28T12:00")))
        if due
    ]
    assert notes == [transcribed("forward"), ""]
