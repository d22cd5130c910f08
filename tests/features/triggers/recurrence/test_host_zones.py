"""Tests that scheduled times are the same on hosts with different time zone data, or none."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import tzdata

RULE = """
import sys
from zoneinfo import ZoneInfo
from datetime import datetime
from node.features.triggers.recurrence import parse_rule, watermark_at
rule = parse_rule({"cron": "30 2 * * *", "zone": "Europe/Berlin"})
mark = watermark_at(1805500000.0, "Europe/Berlin")
for _ in range(400):
    mark, moment, note = rule.after(mark)
    print(mark.local, moment, note)
print(datetime(2027, 7, 1, tzinfo=ZoneInfo("Europe/Berlin")).utcoffset(), file=sys.stderr)
"""


def scheduled_times_with(zones: Path | str) -> tuple[str, str]:
    """Return 400 scheduled times and the host's summer offset for Berlin, with host zone data from `zones`."""
    environment = {**os.environ, "PYTHONTZPATH": str(zones), "TZ": "Asia/Tokyo"}
    done = subprocess.run(
        [sys.executable, "-c", RULE], env=environment, capture_output=True, text=True, check=True
    )
    return done.stdout, done.stderr


def test_scheduled_times_do_not_depend_on_the_zone_data_of_the_host(tmp_path: Path) -> None:
    zones = Path(tzdata.__file__).parent / "zoneinfo"
    (tmp_path / "Europe").mkdir()
    (tmp_path / "Europe" / "Berlin").write_bytes((zones / "Asia" / "Kathmandu").read_bytes())
    there, summer = scheduled_times_with(tmp_path)
    here, _ = scheduled_times_with("")
    assert summer.strip() == "5:45:00", "the host is wrong about Berlin"
    assert there == here
    assert "03:00" in here, "with a clock change among them"
