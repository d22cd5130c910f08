"""Tests for time zones, date patterns, and the compatibility of date functions with earlier releases."""

from __future__ import annotations

import json
import subprocess
import sys
import zoneinfo
from datetime import UTC, datetime
from importlib.resources import files
from pathlib import Path
from typing import Any

import pytest

from benchmarks.history import source_of
from node.coordinator.feature_requirements import FUNCTION_LEVELS
from node.language.v2.expressions.functions import FUNCTIONS
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope, emulate_release_0_1
from node.language.v2.expressions.time_zones import zone_names, zone_of
from tests.transcripts import Transcribed, transcribed


def evaluate(text: str) -> Any:
    names = {"zone": "Europe/Berlin", "none": None, "pattern": "YYYY-MM-DD"}
    return compile_expression(text).evaluate(
        ExpressionScope(names, now=lambda: datetime(2026, 7, 1, 22, 30, tzinfo=UTC))
    )


def shown(text: str) -> Any:
    value = evaluate(text)
    return value.isoformat() if isinstance(value, datetime) else value


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("formatDate(now(), '%d.%m.%Y %H:%M', 'Asia/Bangkok')", "02.07.2026 05:30"),
        ("formatDate(now(), '%H:%M %Z', zone)", "00:30 CEST"),
        ("formatDate(now(), null, zone)", "2026-07-02T00:30:00+02:00"),
        ("formatDate('2026-07-01T09:00', '%H:%M %z', zone)", "09:00 +0200"),
        ("parseDate('2026-01-31T12:00', zone)", "2026-01-31T12:00:00+01:00"),
        ("parseDate('2026-01-31', zone)", "2026-01-31T00:00:00+01:00"),
        ("parseDate('2026-01-31T12:00:00Z', zone)", "2026-01-31T13:00:00+01:00"),
        ("parseDate(0, zone).hour()", 1.0),
        ("[year(now(), zone), month(now(), zone), day(now(), zone), hour(now(), zone)]", [2026.0, 7.0, 2.0, 0.0]),
        ("[minute(now(), 'Asia/Kathmandu'), second(now(), zone)]", [15.0, 0.0]),
        ("[weekday(now()), weekday(now(), zone), weekday('2026-07-02', zone)]", [3.0, 4.0, 4.0]),
        # adding days preserves the local time, and adding hours adds elapsed time
        ("dateAdd('2026-03-28T12:00', 1, 'day', zone)", "2026-03-29T12:00:00+02:00"),
        ("dateAdd('2026-03-28T12:00', 24, 'hours', zone)", "2026-03-29T13:00:00+02:00"),
        ("dateAdd('2026-03-28T12:00:00+01:00', 1, 'day')", "2026-03-29T12:00:00+01:00"),
        ("dateAdd('2026-10-26T12:00', -1, 'week', zone)", "2026-10-19T12:00:00+02:00"),
        ("dateAdd('2026-01-31T23:30:00Z', 1, 'month', zone)", "2026-03-01T00:30:00+01:00"),
        # local times that daylight saving time skips or repeats
        ("parseDate('2026-03-29T02:30', zone)", "2026-03-29T03:30:00+02:00"),
        ("dateAdd('2026-03-28T02:30', 1, 'day', zone)", "2026-03-29T03:30:00+02:00"),
        ("parseDate('2026-10-25T02:30', zone)", "2026-10-25T02:30:00+02:00"),
        ("dateAdd('2026-10-24T02:30', 1, 'day', zone)", "2026-10-25T02:30:00+02:00"),
        ("dateAdd('2026-10-25T01:30:00Z', 0, 'day', zone)", "2026-10-25T02:30:00+01:00"),
        # the start of each unit
        ("startOf(now(), 'day')", "2026-07-01T00:00:00+00:00"),
        ("startOf(now(), 'day', zone)", "2026-07-02T00:00:00+02:00"),
        ("startOf('2026-03-29T12:00', 'day', zone)", "2026-03-29T00:00:00+01:00"),
        ("startOf(now(), 'week', zone)", "2026-06-29T00:00:00+02:00"),
        ("startOf(now(), 'month', zone)", "2026-07-01T00:00:00+02:00"),
        ("startOf('2026-07-15T12:00:00+05:30', 'years')", "2026-01-01T00:00:00+05:30"),
        ("startOf('2026-07-15T12:34:56.789Z', 'hour')", "2026-07-15T12:00:00+00:00"),
        ("startOf('2026-07-15T12:34:56.789Z', 'hour', 'Asia/Kolkata')", "2026-07-15T18:00:00+05:30"),
        ("startOf('2026-07-15T12:34:56.789Z', 'minute')", "2026-07-15T12:34:00+00:00"),
        ("startOf('2026-07-15T12:34:56.789Z', 'second')", "2026-07-15T12:34:56+00:00"),
        ("startOf('0001-01-01', 'week')", "0001-01-01T00:00:00+00:00"),
        ("startOf('2026-04-24T12:00', 'day', 'Africa/Cairo')", "2026-04-24T01:00:00+03:00"),  # no midnight
        # differences count only complete months, years, and days in a zone
        ("dateDiff('2026-03-31', '2026-01-31', 'month')", 2.0),
        ("dateDiff('2026-03-30', '2026-01-31', 'month')", 1.0),
        ("dateDiff('2026-02-28', '2026-01-31', 'months')", 1.0),
        ("dateDiff('2026-01-31', '2026-03-30', 'month')", -1.0),
        ("dateDiff('2026-07-01', '2008-07-02', 'year')", 17.0),
        ("dateDiff('2026-07-02', '2008-07-02', 'year')", 18.0),
        ("dateDiff('2027-02-28', '2024-02-29', 'year')", 3.0),
        ("dateDiff(now(), now(), 'year')", 0.0),
        ("dateDiff('2026-03-29T12:00', '2026-03-28T12:00', 'hour', zone)", 23.0),
        ("dateDiff('2026-03-29T12:00', '2026-03-28T12:00', 'day', zone)", 1.0),
        ("dateDiff('2026-03-29T11:59', '2026-03-28T12:00', 'day', zone)", 0.0),
        ("dateDiff('2026-03-15', '2026-04-01', 'week', zone)", -2.0),
        ("dateDiff('2026-02-28T23:30:00Z', '2026-01-31T23:30:00Z', 'month', zone)", 1.0),
    ],
)  # fmt: skip
def test_a_zone_determines_the_start_and_length_of_days(text: str, value: Any) -> None:
    assert shown(text) == value


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (
            "formatDate(now(), '%H', 'europe/berln')",
            transcribed("europe/berln", "Europe/Berlin"),
        ),
        ("parseDate(now(), '../../etc/passwd')", transcribed()),
        ("parseDate(now(), none)", transcribed("null")),
        ("dateAdd(now(), 0.5, 'day', zone)", transcribed("0.5")),
        ("dateAdd(now(), 1, 'fortnight')", transcribed("fortnight")),
        ("startOf(now(), 'day', zone, 1)", transcribed("startOf")),
        ("parseDate('9999-12-31T23:00:00Z', zone)", transcribed()),
        ("dateAdd('9999-12-31', 1, 'day', zone)", transcribed()),
        ("formatDate(now(), pattern)", transcribed("YYYY-MM-DD", "%Y-%m-%d")),
    ],
)
def test_invalid_zones_and_patterns(text: str, says: Transcribed) -> None:
    with pytest.raises(ExpressionError) as caught:
        evaluate(text)
    assert str(caught.value) == says


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ("YYYY-MM-DD", "%Y-%m-%d"),
        ("dd.MM.yyyy", "%d.%m.%Y"),
        ("DD/MM/YYYY HH:mm:ss", "%d/%m/%Y %H:%M:%S"),
        ("M/D/YY h:mm A", "%m/%d/%y %I:%M %p"),
        ("YYYY-MM-DDTHH:mm:ssZ", "%Y-%m-%dT%H:%M:%S%z"),
        ("yyyy-MM-dd'T'HH:mm:ss.SSSXXX", "%Y-%m-%dT%H:%M:%S.%f%z"),
        ("dddd, D MMMM YYYY", "%A, %d %B %Y"),
        ("EEE dd MMM", "%a %d %b"),
        ("YYYY-MM-DD HH24:MI:SS", "%Y-%m-%d %H:%M:%S"),
        ("yyyy-mm-dd hh:mm", "%Y-%m-%d %H:%M"),
        ("TT.MM.JJJJ", "%d.%m.%Y"),
        ("Y-m-d H:i:s", "%Y-%m-%d %H:%M:%S"),
        ("2006-01-02 15:04", "%Y-%m-%d %H:%M"),
        ("mm:ss", "%M:%S"),
        ("[on] DD.MM.", "on %d.%m."),
    ],
)
def test_a_pattern_of_another_library_is_refused_with_the_right_one(theirs: str, ours: str) -> None:
    with pytest.raises(ExpressionError) as caught:
        evaluate(f"formatDate(now(), {json.dumps(theirs)})")
    assert caught.value.reason == transcribed(ours)
    assert evaluate(f"formatDate(now(), {json.dumps(ours)})")


@pytest.mark.parametrize("pattern", ["", "-", "long", "en-US", "2026"])
def test_an_unrecognized_pattern_is_rejected(pattern: str) -> None:
    with pytest.raises(ExpressionError, check=transcribed()):
        evaluate(f"formatDate(now(), '{pattern}')")


def test_zones_are_not_those_of_the_host(tmp_path: Path) -> None:
    wrong = tmp_path / "Asia" / "Bangkok"
    wrong.parent.mkdir()
    wrong.write_bytes((files("tzdata") / "zoneinfo" / "America" / "Lima").read_bytes())
    zoneinfo.reset_tzpath(to=[str(tmp_path)])
    zoneinfo.ZoneInfo.clear_cache()
    zone_of.cache_clear()
    try:
        noon = datetime(2026, 1, 1, 12, tzinfo=UTC)
        assert noon.astimezone(zoneinfo.ZoneInfo("Asia/Bangkok")).hour == 7, "the host says so"
        assert evaluate("hour('2026-01-01T12:00:00Z', 'Asia/Bangkok')") == 19.0
    finally:
        zoneinfo.reset_tzpath()
        zoneinfo.ZoneInfo.clear_cache()


def test_every_zone_has_its_rules() -> None:
    assert len(zone_names()) > 500
    assert {name for name in zone_names() if zone_of(name).key != name} == set()


def test_an_offset_with_seconds_preserves_the_day_and_the_instant() -> None:
    assert shown("parseDate('1971-01-01', 'Africa/Monrovia')") == "1971-01-01T00:00:30-00:44"
    assert evaluate("toEpoch(parseDate('1971-01-01', 'Africa/Monrovia'))") == 365 * 86400 + 44 * 60 + 30


@pytest.mark.parametrize("release", ["0.1.0", "0.23.0"])
def test_the_function_table_records_which_calls_older_releases_reject(release: str) -> None:
    """Policy keys are computed while the logs of both releases are applied, so the differences must be known."""
    # This code runs in the older release, so it uses the names of that release.
    code = (
        "import json; from workflow.level2.functions import FUNCTIONS as F;"
        "print(json.dumps({name: [row.least, row.most] for name, row in F.items()}))"
        if release == "0.1.0"
        else "import json; from node.language.v2.expressions.functions import FUNCTIONS as F;"
        "print(json.dumps({name: [row.arguments_min, row.arguments_max] for name, row in F.items()}))"
    )
    done = subprocess.run(
        [sys.executable, "-P", "-c", code],
        env={"PYTHONPATH": str(source_of(release))},
        capture_output=True,
        check=True,
    )
    known = json.loads(done.stdout)
    most = 9
    for name, row in FUNCTIONS.items():
        least, greatest = known.get(name, (0, -1))
        before = set(range(least, (most if greatest is None else greatest) + 1))
        now = set(range(row.arguments_min, (most if row.arguments_max is None else row.arguments_max) + 1))
        if release != "0.1.0":
            ungated = set() if name in FUNCTION_LEVELS else now
            assert ungated == before, (
                f"{name}: a call that {release} refuses needs a feature level (ADR 0011)"
            )
            continue
        older = {count for count in now if row.newer_from is None or count < row.newer_from}
        assert older == before, f"{name}: its row says it by newer_from"


def test_date_functions_behave_as_in_0_1_0_in_a_mixed_version_cluster() -> None:
    token = emulate_release_0_1.set(True)
    try:
        assert evaluate("formatDate(now(), pattern)") == "YYYY-MM-DD"
        with pytest.raises(ExpressionError, check=transcribed()):
            evaluate("dateDiff(now(), now(), 'month')")
    finally:
        emulate_release_0_1.reset(token)
