"""Requests and command options share one set of time formats."""

from __future__ import annotations

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from node.language.request_times import parse_absolute_time, parse_time

MIDNIGHT = datetime(2026, 11, 1, tzinfo=UTC).timestamp()


@pytest.mark.parametrize(
    "text",
    [
        "2026-11-01",
        "20261101",
        "2026-11-01 00:00",
        "2026-11-01T00:00",
        "2026-11-01t00:00z",
        "2026-11-01T01:00+01:00",
        "2026-11-01t01:00 01:00",
        " 2026-11-01T01:00 01 ",
        "2026-10-31T23:59:60Z",
        "90m",
        "90min",
        "1.5H",
    ],
)
def test_every_format_gives_the_same_instant(text: str) -> None:
    assert parse_time(text, now=MIDNIGHT + 5400) == MIDNIGHT


@pytest.mark.parametrize("text", ["", "yesterday", "2026", "1793491200", "-2h", "2026-02-30"])
def test_invalid_and_ambiguous_times_are_rejected(text: str) -> None:
    with pytest.raises(ValueError):
        parse_time(text, now=MIDNIGHT)


@pytest.mark.parametrize("text", ["2026-11-01T01:00", "2026-11-01T00:00Z"])
def test_the_zone_applies_only_without_an_offset(text: str) -> None:
    assert parse_absolute_time(text, ZoneInfo("Europe/Berlin")).timestamp() == MIDNIGHT
