"""Tests that the simulation finds stock PySyncObj 0.3.17 unsafe under faults, and safe without them.

It runs in a separate process, because its module globals are patched and it closes its files at unpredictable times.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest


def verdict(*arguments: str) -> dict[str, Any]:
    done = subprocess.run(
        [sys.executable, "-m", "tests.sim.raft.pysyncobj_reference", *arguments],
        cwd=Path(__file__).parents[3],
        env={**os.environ, "PYTHONHASHSEED": "0"},
        capture_output=True,
        text=True,
        check=True,
    )
    return json.loads(done.stdout)  # type: ignore[no-any-return]


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("nothing is synced before it is acknowledged", ["--crash", "power"]),
        ("snapshots, without any crash", ["--crash", "none", "--snapshots"]),
        ("late bytes of an old connection", ["--net", "late", "--crash", "none", "--snapshots"]),
        ("kill -9 with the page cache kept", ["--crash", "kill", "--snapshots"]),
        ("five voters", ["--crash", "power", "--voters", "5"]),
    ],
)
def test_pysyncobj_is_found_unsafe_under_faults(name: str, arguments: list[str]) -> None:
    result = verdict("--seeds", "30", "--until-unsafe", *arguments)
    assert result["unsafe"], f"30 seeds acquit what is known to be unsafe: {name}"


@pytest.mark.parametrize("arguments", [[], ["--snapshots"], ["--voters", "5"]])
def test_pysyncobj_passes_without_faults(arguments: list[str]) -> None:
    result = verdict("--seeds", "15", "--faults", "none", *arguments)
    assert result["unsafe"] == {}
    assert result["stuck"] == 0
    assert result["acknowledged"] > 1000
