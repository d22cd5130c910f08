"""Tests for parsing and formatting durations in Go's syntax."""

from __future__ import annotations

import pytest

from node.language.durations import DurationInvalid, format_duration, parse_duration, parse_duration_or_days
from tests.transcripts import Transcribed, transcribed


@pytest.mark.parametrize(
    ("text", "nanoseconds"),
    [
        ("300ms", 300_000_000),
        ("1.5h", 5_400_000_000_000),
        ("1h30m", 5_400_000_000_000),
        ("-2s", -2_000_000_000),
        ("+1us", 1_000),
        ("1µs", 1_000),
        ("0", 0),
        ("1500", 1_500_000_000),
        ("-5", -5_000_000),
        (".5s", 500_000_000),
        ("0" * 5000 + "1s", 1_000_000_000),
    ],
)
def test_durations_are_read(text: str, nanoseconds: int):
    assert parse_duration(text) == nanoseconds


@pytest.mark.parametrize(
    "text",
    ["", "s", "1 s", "1d", "1.s.", "5x", "-", "9" * 25, "99999999999h", "1.5", "9" * 5000 + "s"],
)
def test_an_invalid_duration_is_rejected(text: str):
    with pytest.raises(DurationInvalid, match="invalid duration format: "):
        parse_duration(text)


@pytest.mark.parametrize(
    ("text", "hours"), [("3d", 72), ("2w", 336), ("1w2d12h", 228), ("0.5d", 12), ("90m", 1.5), ("3600000", 1)]
)
def test_level_2_has_days_and_weeks(text: str, hours: float):
    assert parse_duration_or_days(text) == hours * 3_600_000_000_000


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("3 days", transcribed("5s", "'3")),
        ("P3D", transcribed("P3D")),
        ("20000w", transcribed("20000w")),
        ("9" * 30 + "h", transcribed()),
    ],
)
def test_level_2_says_what_is_wrong_with_a_duration(text: str, says: Transcribed):
    with pytest.raises(DurationInvalid) as caught:
        parse_duration_or_days(text)
    assert str(caught.value) == says


@pytest.mark.parametrize(
    ("nanoseconds", "text"),
    [
        (0, "0s"),
        (5, "5ns"),
        (250_000, "250µs"),
        (1_500_000, "1.5ms"),
        (1_500_000_000, "1.5s"),
        (60_000_000_000, "1m0s"),
        (5_400_000_000_000, "1h30m0s"),
        (-2_000_000_000, "-2s"),
    ],
)
def test_durations_are_written(nanoseconds: int, text: str):
    assert format_duration(nanoseconds) == text
