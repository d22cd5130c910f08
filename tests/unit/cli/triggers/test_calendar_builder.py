"""Tests how `schedules calendars set` turns weekdays, public holidays, .ics files and single days into dates."""

from __future__ import annotations

import sys
from collections.abc import Callable
from datetime import date
from pathlib import Path
from typing import Any

import click
import pytest

from cli.common.exits import Stop
from cli.triggers.calendar_builder import make_calendar, read_weekdays
from node.features.triggers.recurrence.calendar import parse_calendar
from tests.transcripts import Transcribed, transcribed

pytest.importorskip("holidays", reason="holidays is not here: pip install 'thaiyyal-node[calendars]'")
pytest.importorskip("icalendar", reason="icalendar is not here: pip install 'thaiyyal-node[calendars]'")

TODAY = date(2026, 12, 24)

Saved = Callable[..., str]


@pytest.fixture
def saved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Saved:
    """Return a function that writes events to an .ics file and returns the file name."""
    monkeypatch.chdir(tmp_path)

    def save(*events: str, head: str = "VERSION:2.0", name: str = "days.ics") -> str:
        parts = [f"BEGIN:VEVENT\n{event}\nEND:VEVENT\n" for event in events]
        Path(name).write_text(f"BEGIN:VCALENDAR\n{head}\n{''.join(parts)}END:VCALENDAR\n")
        return name

    return save


def made(**options: Any) -> dict[str, Any]:
    """Build the request body, and check that a node accepts it."""
    body = make_calendar(today=TODAY, **options).body
    parse_calendar(body)
    return body


def closed(**options: Any) -> list[str]:
    """Return the closed periods, such as `2027-12-24 Christmas Eve` or `2027-12-24T12:00/2027-12-24T18:00 party`."""
    entries = made(**options)["closed"]
    return [
        f"{entry.get('on') or '/'.join((entry['from'], entry['to']))} {entry.get('why', '')}".strip()
        for entry in entries
    ]


def notes(**options: Any) -> str:
    return "\n".join(make_calendar(today=TODAY, **options).notes)


def refusal(**options: Any) -> str:
    with pytest.raises(click.ClickException) as refused:
        make_calendar(today=TODAY, **options)
    return refused.value.format_message()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("MON-FRI", "MON TUE WED THU FRI"),
        ("Mon – Fri", "MON TUE WED THU FRI"),
        ("monday,WED", "MON WED"),
        ("SUN-THU", "MON TUE WED THU SUN"),
        ("FRI-MON", "MON FRI SAT SUN"),
        ("SAT", "SAT"),
        ("Mo-Su", "MON TUE WED THU FRI SAT SUN"),
    ],
)
def test_open_days_are_read_as_people_write_them(text: str, expected: str) -> None:
    assert " ".join(read_weekdays(text)) == expected


@pytest.mark.parametrize("text", ["1-5", "MON-FOO", "M", " "])
def test_an_invalid_weekday_is_rejected(text: str) -> None:
    assert "write MON-FRI" in refusal(open_days=text)


def test_a_calendar_of_weekdays_alone_has_no_end() -> None:
    assert made(open_days="MON-FRI") == {"open": ["MON", "TUE", "WED", "THU", "FRI"], "closed": []}


def test_national_and_subdivision_holidays_are_closed() -> None:
    germany, bavaria = closed(countries=["DE"]), closed(countries=["de-by"])
    assert "2027-10-03 German Unity Day" in germany
    assert {each for each in bavaria if each not in germany and each.startswith("2027")} == {
        "2027-01-06 Epiphany",
        "2027-05-27 Corpus Christi",
        "2027-11-01 All Saints' Day",
    }
    assert closed(countries=["Germany-Bayern"]) == bavaria
    assert "--country DE-BB" in notes(countries=["DE"])
    assert "--country" not in notes(countries=["DE-BY"])


def test_a_subdivision_code_is_not_mistaken_for_a_country_alias() -> None:
    assert closed(countries=["BO-L"]) != closed(countries=["BOL"])
    assert closed(countries=["Guinea-Bissau"]) == closed(countries=["GW"])
    assert closed(countries=["AT, DE-BY"]) == closed(countries=["AT", "DE-BY"])


def test_a_holiday_of_several_countries_lists_each_distinct_name() -> None:
    both = closed(countries=["DE", "CN"])
    assert both == closed(countries=["DE,CN"])
    assert "2027-05-01 Labor Day; Labor Day" not in both
    assert "2027-10-03 German Unity Day; National Day" in both


def test_estimated_holidays_are_reported() -> None:
    assert "estimated" in notes(countries=["ID"])


@pytest.mark.parametrize(
    ("country", "hint"), [("Germny", transcribed("DE")), ("DE-XX", transcribed("BY")), ("XX", transcribed())]
)
def test_an_unknown_country_or_subdivision_is_rejected_with_the_valid_choices(
    country: str, hint: Transcribed
) -> None:
    assert refusal(countries=[country]) == hint


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("2027-12-24", ["2027-12-24"]),
        ("2027-12-24 Christmas Eve", ["2027-12-24 Christmas Eve"]),
        ("2027-12-24: Eve", ["2027-12-24 Eve"]),
        ("2027-12-24/2027-12-25", ["2027-12-24", "2027-12-25"]),
        ("2027-12-24 – 2027-12-25 off", ["2027-12-24 off", "2027-12-25 off"]),
        ("2027-12-20T18:00/2027-12-27T06:00 freeze", ["2027-12-20T18:00/2027-12-27T06:00 freeze"]),
        ("2027-12-20 18:00 to 2027-12-27 06:00", ["2027-12-20T18:00/2027-12-27T06:00"]),
        ("2027-12-24 12:00-18:00 party", ["2027-12-24T12:00/2027-12-24T18:00 party"]),
        ("2027-12-24T00:00/23:59", ["2027-12-24"]),
        ("2027-12-24T00:00/24:00", ["2027-12-24"]),
    ],
)
def test_single_days_and_times_are_read_as_people_write_them(text: str, expected: list[str]) -> None:
    assert closed(closed=[text]) == expected


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("24.12.2027", transcribed("2027-12-24")),
        ("2027-02-30", transcribed()),
        ("2027-12-24T12:00 party", transcribed()),
        ("2027-12-24/28", transcribed("/28")),
        ("2027-12-24/2027-12-20", transcribed()),
        ("2027-12-20T18:00/2027-12-27", transcribed()),
        ("2027-12-20T18:00Z/2027-12-27T06:00Z", transcribed("'Z'")),
        ("1999-01-01/2999-12-31", transcribed("10,000")),
        ("9999-12-31", transcribed()),
    ],
)
def test_an_ambiguous_date_is_rejected_with_the_expected_format(text: str, hint: Transcribed) -> None:
    assert refusal(closed=[text]) == hint


def test_an_all_day_event_excludes_its_end_date_and_closes_even_if_transparent(saved: Saved) -> None:
    file = saved(
        "SUMMARY:Break\\, all of us\nDTSTART;VALUE=DATE:20271224\nDTEND;VALUE=DATE:20271226\nTRANSP:TRANSPARENT",
        "SUMMARY:Inventory\nDTSTART:20270630\nDTEND:20270630",
        "SUMMARY:All day in Outlook\nDTSTART;TZID=W. Europe Standard Time:20270701T000000\nDURATION:P1D",
        "SUMMARY:Until midnight\nDTSTART:20270702T000000\nDTEND:20270702T235959",
    )
    assert closed(files=[file]) == [
        "2027-06-30 Inventory",
        "2027-07-01 All day in Outlook",
        "2027-07-02 Until midnight",
        "2027-12-24 Break, all of us",
        "2027-12-25 Break, all of us",
    ]


def test_cancelled_events_and_transparent_timed_events_close_nothing(saved: Saved) -> None:
    file = saved(
        "SUMMARY:Freeze\nDTSTART:20271220T180000\nDTEND:20271227T060000",
        "SUMMARY:Gone\nDTSTART:20271224\nSTATUS:CANCELLED",
        "SUMMARY:Lunch\nDTSTART:20271224T120000\nDTEND:20271224T130000\nTRANSP:TRANSPARENT",
        "SUMMARY:A day without an end\nDTSTART:20271231T000000",
    )
    assert closed(files=[file]) == ["2027-12-20T18:00/2027-12-27T06:00 Freeze"]
    messages = notes(files=[file])
    assert messages == transcribed("Lunch")
    assert "Gone" not in messages


def test_google_observances_are_skipped_and_regional_holidays_are_reported(saved: Saved) -> None:
    file = saved(
        "SUMMARY:New Year\nDTSTART:20270101\nUID:1@google.com\nDESCRIPTION:Gesetzlicher Feiertag",
        "SUMMARY:Epiphany\nDTSTART:20270106\nUID:2@google.com\nDESCRIPTION:Gesetzlicher Feiertag in Bayern",
        "SUMMARY:Mother's Day\nDTSTART:20270509\nUID:3@google.com\n"
        "DESCRIPTION:Gedenktag\\nIn den Einstellungen von Google Kalender ausblenden",
    )
    assert closed(files=[file]) == ["2027-01-01 New Year", "2027-01-06 Epiphany"]
    messages = notes(files=[file])
    assert messages == transcribed("Mother's Day", "Epiphany")


def test_recurrences_respect_exclusions_overrides_and_the_end(saved: Saved) -> None:
    file = saved(
        "SUMMARY:Friday\nUID:f\nDTSTART;TZID=Europe/Berlin:20270611T120000\nDTEND;TZID=Europe/Berlin:20270611T180000\n"
        "RRULE:FREQ=WEEKLY;UNTIL=20270702T100000Z\nEXDATE;TZID=Europe/Berlin:20270618T120000\n"
        "RDATE;TZID=Europe/Berlin:20270707T120000",
        "SUMMARY:Later\nUID:f\nRECURRENCE-ID;TZID=Europe/Berlin:20270625T120000\n"
        "DTSTART;TZID=Europe/Berlin:20270625T140000\nDTEND;TZID=Europe/Berlin:20270625T200000",
        "SUMMARY:Thrice\nDTSTART:20260329\nRRULE:FREQ=YEARLY;COUNT=3\nEXDATE:20270329",
        "SUMMARY:Deleted\nDTSTART:20270401\nRRULE:FREQ=YEARLY;UNTIL=20270331",
    )
    assert closed(files=[file]) == [
        "2026-03-29 Thrice",
        "2027-06-11T12:00/2027-06-11T18:00 Friday",
        "2027-06-25T14:00/2027-06-25T20:00 Later",
        "2027-07-02T12:00/2027-07-02T18:00 Friday",
        "2027-07-07T12:00/2027-07-07T18:00 Friday",
        "2028-03-29 Thrice",
    ]


@pytest.mark.parametrize("zone", ["America/New_York", "Europe/Berlin"])
def test_whole_days_written_as_utc_times_are_treated_as_dates_in_recurrences(saved: Saved, zone: str) -> None:
    weekly = (
        "UID:w\nDTSTART:20270604T000000Z\nDTEND:20270605T000000Z\nRRULE:FREQ=WEEKLY;UNTIL=20270625T000000Z"
    )
    moved = "UID:w\nRECURRENCE-ID:20270611T000000Z\nDTSTART:20270612T000000Z\nDTEND:20270613T000000Z"
    file = saved(f"{weekly}\nEXDATE:20270618T000000Z", moved, head=f"X-WR-TIMEZONE:{zone}")
    assert closed(files=[file]) == ["2027-06-04", "2027-06-12", "2027-06-25"]


def test_times_are_converted_to_one_time_zone(saved: Saved) -> None:
    berlin = "SUMMARY:B\nDTSTART;TZID=Europe/Berlin:20270601T180000\nDTEND;TZID=Europe/Berlin:20270601T200000"
    london = "SUMMARY:L\nDTSTART;TZID=Europe/London:20270602T180000\nDTEND;TZID=Europe/London:20270602T200000"
    utc = "SUMMARY:U\nDTSTART:20270603T160000Z\nDTEND:20270603T180000Z"
    whole_in_utc = "SUMMARY:W\nDTSTART:20270604T000000Z\nDTEND:20270605T000000Z"
    assert closed(files=[saved(berlin, utc, whole_in_utc)]) == [
        "2027-06-01T18:00/2027-06-01T20:00 B",
        "2027-06-03T18:00/2027-06-03T20:00 U",
        "2027-06-04 W",
    ]
    assert "--zone Europe/Berlin" in refusal(files=[saved(berlin, london)])
    assert closed(files=[saved(berlin, london)], zone="Europe/London") == [
        "2027-06-01T17:00/2027-06-01T19:00 B",
        "2027-06-02T18:00/2027-06-02T20:00 L",
    ]
    for head in ("X-WR-TIMEZONE:Asia/Bangkok", "X-WR-TIMEZONE;VALUE=TEXT:Asia/Bangkok"):
        assert closed(files=[saved(utc, head=head)]) == ["2027-06-03T23:00/2027-06-04T01:00 U"]
    assert notes(files=[saved(utc)]) == transcribed("UTC")
    assert refusal(files=[saved(utc)], zone="Europe/Berln") == transcribed("Europe/Berlin")


def test_times_in_a_custom_time_zone_are_never_converted_silently(saved: Saved) -> None:
    zone = 'TZID="(UTC+01:00) Amsterdam, Berlin"'
    file = saved(
        f"SUMMARY:Freeze\nDTSTART;{zone}:20270601T180000\nDTEND;{zone}:20270601T200000",
        f"SUMMARY:Day\nDTSTART;{zone}:20270604T000000\nDTEND;{zone}:20270605T000000",
    )
    assert closed(files=[file]) == ["2027-06-01T18:00/2027-06-01T20:00 Freeze", "2027-06-04 Day"]
    assert notes(files=[file]) == transcribed("Freeze")
    assert refusal(files=[file], zone="UTC") == transcribed("--zone")


@pytest.mark.parametrize(
    ("event", "cause"),
    [
        ("SUMMARY:Odd\nDTSTART:20270101\nRRULE:FREQ=DAILY;BYMONTH=2;BYMONTHDAY=30", transcribed()),
        ("SUMMARY:Odd\nDTSTART:20270101T080000\nRRULE:FREQ=HOURLY", transcribed("HOURLY")),
        ("SUMMARY:Odd\nDTSTART:20270101T080000\nRRULE:FREQ=DAILY;BYHOUR=8,12", transcribed("BYHOUR")),
        ("SUMMARY:Odd\nDTSTART:20270101\nRRULE:YD1 12 24 #0", transcribed()),
        ("SUMMARY:Odd\nDTSTART:2027-01-01", transcribed("DTSTART", "2027-01-01")),
        ("SUMMARY:Odd\nDTSTART:20270101\nDTEND:20261231", transcribed()),
        ("SUMMARY:Odd\nDTSTART:20270101\nRECURRENCE-ID;RANGE=THISANDFUTURE:20270101", transcribed("RANGE")),
        ("SUMMARY:Odd", transcribed()),
        ('SUMMARY;ALTREP="a:b":Odd\nDTSTART;TZID="UTC+1:00":2027', transcribed("'Odd' (2027): DTSTART")),
    ],
)
def test_an_invalid_event_is_named_in_the_error(saved: Saved, event: str, cause: Transcribed) -> None:
    message = refusal(files=[saved(event)])
    assert message.startswith("days.ics: event 'Odd' (")
    assert message == cause


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"\n<!DOCTYPE html><title>Sign in</title>",
        b"PK\3\4\0\0",
        b"24.12.2027;Christmas Eve\n",
        b"BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:20271224\n",
        b"BEGIN:VCALENDAR\nBEGIN:VTODO\nEND:VTODO\nEND:VCALENDAR\n",
        b"BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:20271224\nEND:VCALENDAR\n",
    ],
)
def test_an_incomplete_calendar_file_is_rejected_with_the_cause(tmp_path: Path, content: bytes) -> None:
    file = tmp_path / "days.ics"
    file.write_bytes(content)
    assert refusal(files=[str(file)]) == transcribed()


def test_a_url_is_rejected_as_a_file() -> None:
    assert refusal(files=["webcal://example.org/a.ics"]) == transcribed("https://example.org/a.ics")


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r", "\r\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_files_are_read_in_each_encoding_with_each_line_end(
    tmp_path: Path, line_end: str, encoding: str
) -> None:
    lines = ["BEGIN:VCALENDAR", "BEGIN:VEVENT", "DTSTART:20271224", "SUMMARY:Betriebs", " ferien für alle"]
    file = tmp_path / "days.ics"
    file.write_bytes(line_end.join([*lines, "END:VEVENT", "END:VCALENDAR", ""]).encode(encoding))
    assert closed(files=[str(file)]) == ["2027-12-24 Betriebsferien für alle"]


@pytest.mark.parametrize("encoding", ["cp1251", "utf-16", "utf-16-le"])
def test_an_encoding_other_than_utf_8_is_refused(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "days.ics"
    file.write_bytes("BEGIN:VCALENDAR\nX-WR-CALNAME:Праздники\nEND:VCALENDAR\n".encode(encoding))
    with pytest.raises(Stop, match="UTF-16"):
        closed(files=[str(file)])


def test_a_line_may_be_folded_within_a_character_and_a_file_may_have_several_calendars(
    tmp_path: Path,
) -> None:
    calendar = "BEGIN:VCALENDAR\nBEGIN:VEVENT\nDTSTART:{}\nSUMMARY:für\nEND:VEVENT\nEND:VCALENDAR\n"
    file = tmp_path / "days.ics"
    both = calendar.format("20271224") + calendar.format("20271231")
    file.write_bytes(both.encode().replace("ü".encode(), "ü".encode()[:1] + b"\n " + "ü".encode()[1:]))
    assert closed(files=[str(file)]) == ["2027-12-24 für", "2027-12-31 für"]


def test_a_calendar_is_valid_until_its_shortest_source_ends(saved: Saved) -> None:
    yearly = saved("SUMMARY:Eve\nDTSTART:20201224\nRRULE:FREQ=YEARLY", name="yearly.ics")
    one_year = saved("DTSTART:20270507", "DTSTART:20280101", name="2027.ics")
    assert made(countries=["DE"], files=[yearly])["until"] == "2028-12-31"
    assert (
        made(countries=["DE"], files=[one_year])["until"] == "2028-01-01"
    )  # New Year's Day ends the list of 2027
    assert notes(countries=["DE"], files=[one_year]) == transcribed("2027.ics")
    assert made(countries=["DE"], files=[one_year], until="2030-12-31")["until"] == "2030-12-31"
    assert made(closed=["2027-05-07"])["until"] == "2027-12-31"
    assert refusal(countries=["DE"], until="2026-12-23") == transcribed()


def test_a_file_with_only_past_events_is_rejected(saved: Saved) -> None:
    assert refusal(files=[saved("DTSTART:20251224")]) == transcribed("2025-12-24")


def test_too_many_dates_are_rejected(saved: Saved) -> None:
    hours = [f"DTSTART:20270101T{hour:02}0000\nDURATION:PT30M\nRRULE:FREQ=DAILY" for hour in range(20)]
    assert len(made(files=[saved(*hours[:13])])["closed"]) == 13 * (365 + 366)
    assert refusal(files=[saved(*hours)]) == transcribed("10,000")


def test_a_missing_library_is_reported_with_the_install_command(
    saved: Saved, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "holidays", None)
    monkeypatch.setitem(sys.modules, "icalendar", None)
    assert "pip install 'thaiyyal-node[calendars]'" in refusal(countries=["DE"])
    assert "pip install 'thaiyyal-node[calendars]'" in refusal(files=[saved("DTSTART:20271224")])
    assert closed(closed=["2027-12-24"]) == ["2027-12-24"]


def test_a_calendar_without_closed_days_is_rejected(saved: Saved) -> None:
    assert refusal() == transcribed()
    message = refusal(files=[saved("SUMMARY:Gone\nDTSTART:20271224T000000")])
    assert message == transcribed("Gone")
