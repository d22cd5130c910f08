"""`Retry-After` in all its forms."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from node.language.steps.retry_after import retry_after_s

NOW = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("120", 120),
        (" 7 ", 7),
        ("0.65", 1),
        ("30, 60", 30),
        ("Fri, 02 Jan 2026 03:05:05 GMT", 60),
        ("Friday, 02-Jan-26 03:05:05 GMT", 60),
        ("Fri Jan  2 03:05:05 2026", 60),
        ("Fri, 02 Jan 2026 03:04:00 GMT", 0),
        ("Fri, 31 Dec 9999 23:59:59 GMT", 10**9),
        ("", 0),
        ("-5", 0),
        ("soon", 0),
        ("1e9", 0),
        ("Fri, 99 Jan 2026 99:99:99 GMT", 0),
    ],
)
def test_seconds_and_dates_are_parsed_and_invalid_values_are_ignored(text: str, seconds: int) -> None:
    assert retry_after_s({"retry-after": text}, lambda: NOW) == seconds


def test_a_date_is_relative_to_the_date_header_of_the_response() -> None:
    headers = {"retry-after": "Fri, 02 Jan 2026 09:00:30 GMT", "date": "Fri, 02 Jan 2026 09:00:00 GMT"}
    assert retry_after_s(headers, lambda: NOW) == 30
