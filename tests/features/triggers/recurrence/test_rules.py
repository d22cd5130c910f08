"""Tests `every` and `at` rules, time zones, and validation."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.features.triggers.recurrence import (
    RecurrenceRule,
    Watermark,
    WhenInvalid,
    check_has_future_time,
    describe_rule,
    parse_rule,
    watermark_at,
    watermark_timestamp,
)
from tests.transcripts import Transcribed, transcribed

DATES = st.datetimes(datetime.fromisoformat("2020-01-01"), datetime.fromisoformat("2030-01-01"))
NOW = datetime.fromisoformat("2027-01-10T12:34:56Z").timestamp()


def due(when: dict[str, Any], start: str = "2027-01-01T00:00", count: int = 4) -> list[str]:
    """Return the local watermarks of the first scheduled times after `start`."""
    rule, mark, found = parse_rule(when), Watermark(start), []
    while len(found) < count and (after := rule.after(mark)) is not None:
        mark = after[0]
        found.append(mark.local)
    return found


def refusal(when: dict[str, Any]) -> tuple[str, str]:
    with pytest.raises(WhenInvalid) as refused:
        check_has_future_time(parse_rule(when), NOW)
    return refused.value.path, str(refused.value)


def test_months_are_counted_from_the_first_day() -> None:
    when = {"every": "1mo", "from": "2027-01-31T08:00"}
    assert due(when) == ["2027-01-31T08:00", "2027-02-28T08:00", "2027-03-31T08:00", "2027-04-30T08:00"]
    after = parse_rule(when).after(Watermark("2027-02-01T00:00"))
    assert after is not None
    assert after[2] == transcribed("February", "31")
    leap = due({"every": "1y", "from": "2024-02-29T08:00"}, count=2)
    assert leap == ["2027-02-28T08:00", "2028-02-29T08:00"]


@pytest.mark.parametrize(
    ("every", "times"),
    [
        ("2w", ["2027-01-04T08:00", "2027-01-18T08:00"]),
        ("3 days", ["2027-01-04T08:00", "2027-01-07T08:00"]),
        ("3mo", ["2027-01-04T08:00", "2027-04-04T08:00"]),
        ("1y6mo", ["2027-01-04T08:00", "2028-07-04T08:00"]),
        ("every 15 minutes", ["2027-01-04T08:00Z", "2027-01-04T08:15Z"]),
        ("1h 30m", ["2027-01-04T08:00Z", "2027-01-04T09:30Z"]),
        ("PT36H", ["2027-01-04T08:00Z", "2027-01-05T20:00Z"]),
        ("P1M", ["2027-01-04T08:00", "2027-02-04T08:00"]),
    ],
)
def test_every_counts_from_its_first_time(every: str, times: list[str]) -> None:
    assert due({"every": every, "from": "2027-01-04 08:00"}, count=2) == times


@settings(deadline=None)
@given(
    every=st.sampled_from(["1d", "5d", "2w", "1mo", "5mo", "1y"]),
    first=DATES,
    start=DATES,
)
def test_every_finds_the_next_of_all_its_times(every: str, first: datetime, start: datetime) -> None:
    when = {"every": every, "from": f"{first:%Y-%m-%dT%H:%M}"}
    all_of_them = due(when, "2019-12-31T00:00", 60)
    known = [time for time in all_of_them if time > f"{start:%Y-%m-%dT%H:%M}"]
    assert due(when, f"{start:%Y-%m-%dT%H:%M}", len(known)) == known


def test_listed_times_are_due_in_order_and_once() -> None:
    times = [
        "2027-03-01T08:00",
        "2027-02-01T08:00+01:00",
        "2027-02-01 07:00Z",
        "2027-01-02",
        "2027-03-01T08:00",
    ]
    berlin = {"at": times, "zone": "Europe/Berlin"}
    assert due(berlin, count=9) == ["2027-01-02T00:00", "2027-02-01T07:00Z", "2027-03-01T08:00"]
    assert due({"at": "2027-03-01T08:00:30"}) == ["2027-03-01T08:00:30"]


def test_a_listed_time_can_be_the_second_occurrence_in_a_repeated_hour() -> None:
    rule = parse_rule({"at": ["2027-10-31T02:30", "2027-10-31T02:30+01:00"], "zone": "Europe/Berlin"})
    first = rule.after(Watermark("2027-10-31T00:00"))
    assert first is not None
    second = rule.after(first[0])
    assert second is not None
    assert second[1] - first[1] == 3600
    assert first[2] == transcribed("02:30")
    assert rule.after(second[0]) is None


@pytest.mark.parametrize(
    ("when", "path", "text"),
    [
        ({}, "when", transcribed("cron, every, at")),
        ({"cron": "0 2 * * *", "every": "1d"}, "when", transcribed("every")),
        ({"cron": "0 2 * * *", "from": "2027-01-01"}, "when.from", transcribed("cron")),
        ({"every": "1d"}, "when.from", transcribed()),
        ({"every": "30s", "from": "2027-01-01"}, "when.every", transcribed()),
        ({"every": "15", "from": "2027-01-01"}, "when.every", transcribed("6h")),
        ({"every": "3M", "from": "2027-01-01"}, "when.every", transcribed("3m", "3mo")),
        ({"every": "1d12h", "from": "2027-01-01"}, "when.every", transcribed()),
        ({"every": "11y", "from": "2027-01-01"}, "when.every", transcribed()),
        (
            {"every": "1d", "from": "04.01.2027"},
            "when.from",
            transcribed("2027-01-04T08:00", "04.01.2027"),
        ),
        ({"every": "1d", "from": "2027-02-29T08:00"}, "when.from", transcribed()),
        ({"every": "1d", "from": "0027-01-01"}, "when.from", transcribed()),
        ({"every": "1d", "from": "2127-01-01"}, "when", transcribed()),
        ({"at": []}, "when.at", transcribed()),
        ({"at": ["2027-01-11", 5]}, "when.at[1]", transcribed("5")),
        ({"at": ["2027-01-11"] * 1001}, "when.at", transcribed("1000")),
        (
            {"at": ["2027-01-11T08:00", "2027-01-11T08:00:30"]},
            "when.at",
            transcribed("2027-01-11T08:00"),
        ),
        ({"at": ["2027-01-09T08:00"]}, "when.at", transcribed()),
        ({"cron": "0 2 * * *", "zone": "Europe/Berlni"}, "when.zone", transcribed("Europe/Berlin")),
        ({"cron": "0 2 * * *", "zone": "PST"}, "when.zone", transcribed("America/Los_Angeles")),
        ({"cron": "0 2 * * *", "zone": "UTC+2"}, "when.zone", transcribed("Etc/GMT-2", "UTC+2")),
        ({"cron": "0 2 * * *", "zone": "berlin"}, "when.zone", transcribed("Europe/Berlin")),
        ({"cron": "0 2 * * *", "zone": None}, "when.zone", transcribed()),
    ],
)
def test_an_invalid_rule_is_reported_with_its_path(
    when: dict[str, Any], path: str, text: Transcribed
) -> None:
    where, what = refusal(when)
    assert where == path
    assert what == text


@pytest.mark.parametrize("zone", ["europe/berlin", " Europe/Berlin ", "EUROPE/BERLIN"])
def test_a_zone_is_known_in_any_spelling(zone: str) -> None:
    assert parse_rule({"cron": "0 2 * * *", "zone": zone}).zone == "Europe/Berlin"
    assert watermark_at(NOW, zone) == Watermark("2027-01-10T13:34:56")
    assert parse_rule({"cron": "0 2 * * *", "zone": "America/New York"}).zone == "America/New_York"
    assert parse_rule({"cron": "0 2 * * *", "zone": "Z"}).zone == "UTC"


@given(st.sampled_from(["UTC", "Australia/Lord_Howe", "Africa/Casablanca"]), st.integers(0, 4_000_000_000))
def test_a_watermark_converts_back_to_its_timestamp(zone: str, moment: int) -> None:
    mark = watermark_at(moment + 0.5, zone)
    assert watermark_timestamp(mark, zone) == moment


def test_a_rule_never_fires_for_a_past_time() -> None:
    made = datetime.fromisoformat("2027-01-10T12:34:30Z")
    at = parse_rule({"at": [f"{made - timedelta(seconds=count):%Y-%m-%dT%H:%M:%S}" for count in (0, 100)]})
    assert at.after(watermark_at(made.timestamp(), "UTC")) is None
    assert at.after(watermark_at(made.timestamp() - 1, "UTC")) is not None


@pytest.mark.parametrize(
    ("when", "words"),
    [
        ({"cron": "0 2 * * *"}, "at 02:00 every day"),
        ({"cron": "0 9 * * MON-FRI"}, "at 09:00 on Monday through Friday"),
        ({"cron": "*/15 * * * *"}, "every 15 minutes"),
        ({"cron": "*/45 * * * *"}, "at minutes 0 and 45 of every hour"),
        ({"cron": "@hourly"}, "every hour"),
        ({"cron": "30 */6 * * *"}, "every 6 hours at minute 30"),
        ({"cron": "0 0 13 * FRI"}, "at 00:00 on the 13th day of month and on Friday"),
        (
            {"cron": f"{','.join(map(str, range(40)))} 1-9 * * *"},
            f"by {','.join(map(str, range(40)))} 1-9 * * *",
        ),
        ({"every": "90m", "from": "2027-01-31T08:00"}, "every 90 minutes, from 2027-01-31 08:00"),
        ({"every": "2h", "from": "2027-01-31T08:00"}, "every 2 hours, from 2027-01-31 08:00"),
        ({"every": "1d", "from": "2027-01-31T08:00"}, "at 08:00 every day"),
        ({"every": "3d", "from": "2027-01-31T08:00"}, "at 08:00 every 3 days, from 2027-01-31"),
        ({"every": "1w", "from": "2027-01-31T08:00"}, "at 08:00 every Sunday"),
        ({"every": "2w", "from": "2027-01-31T08:00"}, "at 08:00 every 2 weeks on Sunday, from 2027-01-31"),
        ({"every": "1mo", "from": "2027-01-31T08:00"}, "at 08:00 on day 31 every month"),
        ({"every": "3mo", "from": "2027-01-31T08:00"}, "at 08:00 on day 31 every 3 months, from 2027-01"),
        ({"every": "1y", "from": "2027-01-31T08:00"}, "at 08:00 on 31 January every year"),
        ({"every": "2y", "from": "2027-01-31T08:00"}, "at 08:00 on 31 January every 2 years, from 2027"),
        ({"at": ["2027-01-31T08:00"]}, "once, at 2027-01-31 08:00"),
        ({"at": ["2027-01-31T08:00", "2027-02-01"]}, "2 times, from 2027-01-31 08:00 to 2027-02-01 00:00"),
    ],
)
def test_a_rule_is_described_in_plain_words(when: dict[str, Any], words: str) -> None:
    assert describe_rule(parse_rule(when | {"zone": "Asia/Tokyo"})) == f"{words}, Asia/Tokyo"


ANY = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=5,
)
TIMES = st.text("0123456789-T: Z+", max_size=25) | st.datetimes().map(datetime.isoformat)


@settings(deadline=None)
@given(
    st.dictionaries(st.sampled_from(["cron", "every", "at", "from", "zone"]), ANY)
    | st.fixed_dictionaries({"every": st.text("0123456789mohdwyPTM ", max_size=10), "from": TIMES})
    | st.fixed_dictionaries({"at": st.lists(TIMES, max_size=4)})
)
def test_any_rule_is_read_or_refused(when: dict[str, Any]) -> None:
    def follow(rule: RecurrenceRule) -> None:
        check_has_future_time(rule, NOW)
        describe_rule(rule)

    with suppress(WhenInvalid):
        follow(parse_rule(when))
