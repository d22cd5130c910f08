"""Tests that the routes, client functions, commands and options of the last release still exist.

A name may be removed if the changelog has it in backticks under "Breaking changes".
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.history import LAST_RELEASE
from tests.support.nodes.node_process import ROOT

pytestmark = pytest.mark.smoke

RELEASES = ROOT / "tests" / "data" / "releases"


def test_no_released_interface_has_been_removed(tmp_path: Path) -> None:
    command = [sys.executable, RELEASES / "surface.py", "--changelog", ROOT / "CHANGELOG.md"]
    command += ["--against", RELEASES / f"surface-{LAST_RELEASE}.json"]
    environment = {**os.environ, "TMPDIR": str(tmp_path), "THAIYYAL_CONFIG": os.devnull}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
