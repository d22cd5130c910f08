"""Checks clock changes against the tests of Cronos, a .NET cron library, which are read from the shared folder."""

from __future__ import annotations

import math
import re
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

import pytest

from node.features.triggers.recurrence import parse_rule, watermark_at

FACTS = Path("public", "cron", "tests", "Cronos.Tests", "CronExpressionFacts.cs")
SHARED = Path(__file__).parents[5] / "shared" / FACTS
ZONES = {
    "EasternTimeZone": "America/New_York",
    "JordanTimeZone": "Asia/Amman",
    "LordHoweTimeZone": "Australia/Lord_Howe",
    "PacificTimeZone": "America/Santiago",
}


class Case(NamedTuple):
    cron: str
    zone: str
    since: datetime
    due: datetime
    inclusive: bool


def cases(text: str) -> list[Case]:
    """Return the HandleDST cases that five fields can express, so none with seconds or `H`."""
    found = []
    for theory in text.split("[Theory]"):
        if "_HandleDST_" not in theory:
            continue
        [zone] = {ZONES[name] for name in re.findall(r"fromInstant, (\w+)", theory) if name in ZONES}
        for data in re.findall(r"^ *\[InlineData\((.*)\)\]", theory, re.MULTILINE):
            cron, since, due, *rest = [part.strip(' "') for part in data.replace('", ', '",\0').split(",\0")]
            fields = cron.split()
            if "H" not in cron and (len(fields) == 5 or fields[0] == "0"):
                inclusive = rest != ["false"]  # A theory without this argument uses true.
                found.append(Case(" ".join(fields[-5:]), zone, instant(since), instant(due), inclusive))
    return found


def instant(text: str) -> datetime:
    """Parse a time such as `2017-05-13 23:59:59.9999999 -03:00`, dropping the seventh fractional digit."""
    return datetime.fromisoformat(re.sub(r"(\.\d{6})\d", r"\1", text).replace(" -", "-").replace(" +", "+"))


def test_clock_changes_are_those_of_cronos() -> None:
    if not SHARED.is_file():
        pytest.skip(f"LEFT OUT: the tests of Cronos are not here ({SHARED})")
    known = cases(SHARED.read_text("utf-8"))
    assert len(known) == 161
    wrong = []
    for case in known:
        since = case.since.timestamp()
        mark = watermark_at(math.ceil(since) - 1 if case.inclusive else since, case.zone)
        found = parse_rule({"cron": case.cron, "zone": case.zone}).after(mark)
        if found is None or found[1] != case.due.timestamp():
            wrong.append((case, found))
    assert wrong == []
