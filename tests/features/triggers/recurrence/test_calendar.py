"""Tests which times a calendar closes, and where it moves a scheduled time."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.features.triggers.recurrence import (
    ScheduledTime,
    Watermark,
    WhenInvalid,
    next_scheduled_time,
    parse_calendar,
    parse_rule,
    spread_delay,
)
from node.language.v2.expressions.time_zones import zone_of
from tests.transcripts import Transcribed, transcribed

OFFICE = {
    "open": ["MON", "TUE", "WED", "THU", "FRI"],
    "closed": [
        {"on": "2027-01-01", "why": "New Year"},
        {"from": "2027-12-20T18:00", "to": "2027-12-27T06:00", "why": "freeze"},
    ],
    "until": "2029-12-31",
}
BERLIN = zone_of("Europe/Berlin")
MONDAY = datetime.fromisoformat("2027-03-01")
DAYS = 21


def due(day: str, clock: str, on_closed: str, spread_s: float = 0, **calendar: Any) -> ScheduledTime:
    """Return the scheduled time of a one-off rule in Berlin."""
    rule = parse_rule({"at": f"{day}T{clock}", "zone": "Europe/Berlin"})
    found = next_scheduled_time(
        rule, parse_calendar(calendar or OFFICE), on_closed, Watermark("2026-12-01T00:00"), spread_s
    )
    assert found is not None
    return found


def starts(cron: str, day: str, on_closed: str, count: int) -> list[str]:
    """Return the start of each scheduled time after 00:00 on `day`, or `-` for a skipped one."""
    rule, calendar = parse_rule({"cron": cron, "zone": "Europe/Berlin"}), parse_calendar(OFFICE)
    mark, found, last = Watermark(f"{day}T00:00"), [], 0.0
    for _ in range(count):
        due = next_scheduled_time(rule, calendar, on_closed, mark, 0)
        assert due is not None
        assert last < due.start
        mark, last = due.mark, due.start
        found.append("-" if due.closed else start(due)[5:])
    return found


def start(found: ScheduledTime) -> str:
    return f"{datetime.fromtimestamp(found.start, BERLIN):%Y-%m-%d %H:%M:%S}".removesuffix(":00")


@pytest.mark.parametrize(
    ("day", "clock", "following", "previous", "why"),
    [
        ("2027-01-01", "02:00", "2027-01-04 02:00", "2026-12-31 02:00", "New Year"),
        ("2027-01-09", "02:00", "2027-01-11 02:00", "2027-01-08 02:00", "closed on Saturdays"),
        ("2027-12-20", "19:00", "2027-12-27 06:00", "2027-12-20 17:59", "freeze"),
        ("2027-12-23", "02:00", "2027-12-27 06:00", "2027-12-20 02:00", "freeze"),
        ("2027-12-23", "19:00", "2027-12-27 19:00", "2027-12-20 17:59", "freeze"),
        ("2027-12-27", "05:00", "2027-12-27 06:00", "2027-12-20 17:59", "freeze"),
    ],
)
def test_a_scheduled_time_moves_out_of_a_closed_period(
    day: str, clock: str, following: str, previous: str, why: str
) -> None:
    after, before, skipped = (due(day, clock, how) for how in ("next_open", "previous_open", "skip"))
    assert (start(after), after.moved, after.closed) == (following, f"to {following}: {why}", "")
    assert (start(before), before.moved, before.closed) == (previous, f"to {previous}: {why}", "")
    assert (start(skipped), skipped.moved, skipped.closed) == (f"{day} {clock}", "", why)
    assert after.mark == before.mark == skipped.mark == Watermark(f"{day}T{clock}")
    assert after.time == before.time == skipped.time == skipped.start


@pytest.mark.parametrize(
    ("cron", "on_closed", "times"),
    [
        # From Friday, 8 January 2027, on.
        ("0 2 * * *", "next_open", ["01-08 02:00", "-", "-", "01-11 02:00", "01-12 02:00"]),
        ("0 2 * * *", "previous_open", ["01-08 02:00", "-", "-", "01-11 02:00", "01-12 02:00"]),
        ("0 2,14 * * *", "next_open", ["01-08 02:00", "01-08 14:00", "-", "-", "-", "-", "01-11 02:00"]),
        ("0 2,14 * * *", "previous_open", ["01-08 02:00", "01-08 14:00", "-", "-", "-", "-", "01-11 02:00"]),
        ("0 2 * * SAT,SUN", "next_open", ["-", "01-11 02:00", "-", "01-18 02:00"]),
        ("0 2 * * SAT,SUN", "previous_open", ["01-08 02:00", "-", "01-15 02:00", "-"]),
        ("0 2 9 * *", "next_open", ["01-11 02:00", "02-09 02:00", "03-09 02:00"]),
        ("0 2 9 * *", "previous_open", ["01-08 02:00", "02-09 02:00", "03-09 02:00"]),
    ],
)
def test_scheduled_times_that_move_to_the_same_start_are_merged(
    cron: str, on_closed: str, times: list[str]
) -> None:
    assert starts(cron, "2027-01-08", on_closed, len(times)) == times


def test_a_new_schedule_does_not_start_on_the_open_day_that_has_passed() -> None:
    """The schedule is created on Friday at noon. Its Saturday run would move to Friday morning."""
    rule = parse_rule({"cron": "0 8 9 * *"})
    made = next_scheduled_time(
        rule, parse_calendar(OFFICE), "previous_open", Watermark("2027-01-08T12:00"), 0
    )
    assert made is not None
    assert made.closed == transcribed("Saturdays")
    assert made.start == made.time


def test_an_open_time_stays() -> None:
    found = due("2027-01-05", "02:00", "next_open")
    assert (found.start, found.closed, found.moved, found.note) == (found.time, "", "", "")


def test_a_day_after_the_end_of_the_calendar_has_a_note() -> None:
    assert due("2029-12-31", "02:00", "skip").note == ""
    assert due("2030-01-01", "02:00", "skip").note == transcribed("2029-12-31")


def test_a_moved_time_follows_the_clock_changes_of_its_new_day() -> None:
    """Berlin has no 02:30 on 28 March."""
    found = due("2027-03-27", "02:30", "next_open", closed=[{"on": "2027-03-27"}])
    assert start(found) == "2027-03-28 03:00"


def test_a_spread_takes_no_start_into_a_closed_time() -> None:
    assert start(due("2027-12-20", "17:55", "skip", spread_s=200)) == "2027-12-20 17:58:20"
    assert start(due("2027-12-20", "17:55", "skip", spread_s=600)) == "2027-12-20 17:59"
    assert start(due("2027-12-23", "02:00", "next_open", spread_s=600)) == "2027-12-27 06:10"


def test_a_spread_is_fixed_by_the_name_and_even() -> None:
    spreads = [spread_delay(f"schedule-{number}", 600) for number in range(1000)]
    assert spreads == [spread_delay(f"schedule-{number}", 600) for number in range(1000)]
    assert 0 <= min(spreads) < 20
    assert 580 < max(spreads) < 600
    assert spread_delay("nightly", 0) == 0


@pytest.mark.parametrize("to", ["2027-03-02T24:00", "2027-03-02T23:59", "2027-03-02", "2027-03-03T00:00"])
def test_a_closure_can_last_to_the_end_of_a_day(to: str) -> None:
    calendar = parse_calendar({"closed": [{"from": "2027-03-01", "to": to}]})
    assert calendar.next_open(MONDAY + timedelta(hours=5)) == MONDAY + timedelta(days=2, hours=5)


@pytest.mark.parametrize(
    ("data", "path", "text"),
    [
        ([], "", transcribed("until")),
        ({"holidays": []}, "holidays", transcribed()),
        ({"open": "MON-FRI"}, "open", transcribed()),
        ({"open": []}, "open", transcribed()),
        ({"open": ["MON", "DAY"]}, "open[1]", transcribed('not "DAY"')),
        ({"closed": "2027-01-01"}, "closed", transcribed()),
        ({"closed": ["2027-01-01"]}, "closed[0]", transcribed("from, to, why")),
        ({"closed": [{}]}, "closed[0].from", transcribed()),
        ({"closed": [{"from": "2027-01-01"}]}, "closed[0].to", transcribed()),
        ({"closed": [{"on": "2027-01-01", "to": "2027-01-02"}]}, "closed[0]", transcribed()),
        ({"closed": [{"on": "2027-01-01T08:00"}]}, "closed[0].on", transcribed()),
        ({"closed": [{"on": "2027-01-01"}, {"on": "2027-02-29"}]}, "closed[1].on", transcribed()),
        ({"closed": [{"from": "2027-01-02", "to": "2027-01-01"}]}, "closed[0].to", transcribed()),
        (
            {"closed": [{"from": "2027-01-01", "to": "2027-01-02T08:00Z"}]},
            "closed[0].to",
            transcribed(),
        ),
        ({"closed": [{"on": "2027-01-01", "why": "x" * 201}]}, "closed[0].why", transcribed("200")),
        ({"closed": [{"on": "2027-01-01"}] * 10_001}, "closed", transcribed("10000")),
        ({"until": 2029}, "until", transcribed("2029")),
    ],
)
def test_an_invalid_calendar_is_reported_with_its_path(data: Any, path: str, text: Transcribed) -> None:
    with pytest.raises(WhenInvalid) as refused:
        parse_calendar(data)
    assert refused.value.path == path
    assert str(refused.value) == text


CLOSURES = st.lists(st.tuples(st.integers(0, DAYS * 24), st.integers(1, 100)), max_size=8)


@settings(deadline=None)
@given(CLOSURES, st.sets(st.integers(0, 6), min_size=1), st.integers(7 * 24 * 60, (DAYS - 7) * 24 * 60))
def test_moves_match_a_minute_by_minute_search(
    closures: list[tuple[int, int]], weekdays: set[int], minute: int
) -> None:
    names = ["MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"]
    calendar = parse_calendar(
        {
            "open": [names[day] for day in weekdays],
            "closed": [
                {"from": text(first * 60), "to": text((first + hours) * 60)} for first, hours in closures
            ],
        }
    )

    def is_open(minute: int) -> bool:
        closed = any(first * 60 <= minute < (first + hours) * 60 for first, hours in closures)
        return minute // 1440 % 7 in weekdays and not closed

    def search(minute: int, step: int) -> int:
        """Search day by day for a day with an open hour, and then minute by minute."""
        while not any(
            is_open(hour) for hour in range(minute // 1440 * 1440, (minute // 1440 + 1) * 1440, 60)
        ):
            minute += step * 1440
        while not is_open(minute):
            minute += step
        return minute

    local = MONDAY + timedelta(minutes=minute)
    assert (calendar.why_closed(local) == "") == is_open(minute)
    assert calendar.next_open(local) == MONDAY + timedelta(minutes=search(minute, 1))
    assert calendar.previous_open(local) == MONDAY + timedelta(minutes=search(minute, -1))


def text(minute: int) -> str:
    return f"{MONDAY + timedelta(minutes=minute):%Y-%m-%dT%H:%M}"


@given(
    st.recursive(
        st.none()
        | st.integers()
        | st.text("0123456789-T:", max_size=17)
        | st.datetimes().map(datetime.isoformat),
        lambda inner: (
            st.lists(inner, max_size=3)
            | st.dictionaries(st.sampled_from(["open", "closed", "until", "on", "from", "to", "why"]), inner)
        ),
    )
)
def test_any_calendar_is_read_or_refused(data: Any) -> None:
    with suppress(WhenInvalid):
        parse_calendar(data).next_open(MONDAY)
