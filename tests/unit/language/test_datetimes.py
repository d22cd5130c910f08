"""Tests for parsing timestamps: strict RFC 3339, rarer forms, and invalid lookalikes."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from node.language.datetimes import is_date_time, parse_iso_datetime, parse_mail_date
from tests.transcripts import transcribed


@pytest.mark.parametrize(
    ("text", "value"),
    [
        # the examples of RFC 3339, section 5.8
        ("1985-04-12T23:20:50.52Z", datetime(1985, 4, 12, 23, 20, 50, 520000, UTC)),
        ("1996-12-19T16:39:57-08:00", datetime(1996, 12, 20, 0, 39, 57, tzinfo=UTC)),
        ("1990-12-31T23:59:60Z", datetime(1991, 1, 1, tzinfo=UTC)),
        ("1990-12-31T15:59:60-08:00", datetime(1991, 1, 1, tzinfo=UTC)),
        ("1937-01-01T12:00:27.87+00:20", datetime(1937, 1, 1, 11, 40, 27, 870000, UTC)),
        # section 5.6: `T` and `Z` may be lowercase
        ("2026-01-31t12:00:00z", datetime(2026, 1, 31, 12, tzinfo=UTC)),
        ("2016-12-31t23:59:60.5z", datetime(2017, 1, 1, 0, 0, 0, 500000, UTC)),
        ("2017-01-01T05:29:60+05:30", datetime(2017, 1, 1, tzinfo=UTC)),
    ],
)
def test_a_time_of_rfc_3339(text: str, value: datetime) -> None:
    assert parse_iso_datetime(text) == value
    assert is_date_time(text)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("2026-01-31", "2026-01-31T00:00:00"),
        ("20260131", "2026-01-31T00:00:00"),
        (" 2026-01-31 12:00\n", "2026-01-31T12:00:00"),
        ("20161231T235960", "2017-01-01T00:00:00"),
        ("2026-01-31T12:00+0100", "2026-01-31T12:00:00+01:00"),
    ],
)
def test_other_forms_of_iso_8601_are_times_and_no_date_time(text: str, value: str) -> None:
    assert parse_iso_datetime(text).isoformat() == value
    assert not is_date_time(text)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "soon",
        "2026-02-30T00:00:00Z",
        "2026-01-31T12:00:60Z",  # no leap second there
        "2026-01-31T23:59:61Z",
        "9999-12-31T23:59:60Z",
        "1735689600",
        "1712031112345",  # Unix milliseconds, and not the year 1712
    ],
)
def test_invalid_times_are_rejected(text: str) -> None:
    with pytest.raises(ValueError):
        parse_iso_datetime(text)
    assert not is_date_time(text)


def test_the_date_of_a_mail_needs_a_zone_that_says_its_offset() -> None:
    assert parse_mail_date("Sat, 31 Jan 2026 12:00:00 +0100") == datetime(2026, 1, 31, 11, tzinfo=UTC)
    assert parse_mail_date("Sat, 31 Jan 2026 12:00:00 GMT") == datetime(2026, 1, 31, 12, tzinfo=UTC)
    assert parse_mail_date("Sat, 31 Dec 2016 23:59:60 GMT") == datetime(2017, 1, 1, tzinfo=UTC)
    assert parse_mail_date("Sat Jan 31 12:00:00 2026").isoformat() == "2026-01-31T12:00:00"
    assert parse_mail_date("Sat Jan 31 12:00:00 UTC 2026") == datetime(2026, 1, 31, 12, tzinfo=UTC)
    for text in (
        "Sat, 31 Jan 2026 12:00:00 CET",
        "Sat, 31 Jan 2026 12:00 CET (Paris)",
        "Sat Jan 31 12:00:00 CET 2026",
    ):
        with pytest.raises(ValueError, check=transcribed("CET")):
            parse_mail_date(text)
    for text in ("", "31.12.2026 10:00", "31 Jan 2026 12:00:00 +9999"):
        with pytest.raises(ValueError):
            parse_mail_date(text)


def test_a_text_of_megabytes_is_read_in_one_pass() -> None:
    # else it takes an hour
    assert parse_mail_date("31 Jan 2026 12:00:00 " + "1a(" * 1_000_000).tzinfo is None
