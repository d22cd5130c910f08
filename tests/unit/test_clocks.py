"""Tests which clock advances while the machine is suspended."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time

import pytest

from node.system import clocks

PRINT_CLOCKS = "from node.system import clocks; print(clocks.elapsed(), clocks.awake())"


def test_elapsed_time_includes_suspended_time() -> None:
    before = time.clock_gettime(time.CLOCK_BOOTTIME)
    assert before <= clocks.elapsed() <= time.clock_gettime(time.CLOCK_BOOTTIME)
    assert clocks.awake() <= clocks.elapsed() + 0.001


@pytest.mark.skipif(os.geteuid() != 0 or shutil.which("unshare") is None, reason="needs root and unshare(1)")
def test_a_day_of_suspension_advances_only_the_elapsed_clock() -> None:
    """A time namespace simulates the suspension by shifting only `CLOCK_BOOTTIME`."""
    command = ["unshare", "--time", "--boottime", "86400", "--fork", sys.executable, "-c", PRINT_CLOCKS]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30)
    if done.returncode != 0:
        pytest.skip(f"no time namespace here: {done.stderr.strip()[:200]}")
    elapsed, awake = map(float, done.stdout.split())
    assert 86_000 < elapsed - clocks.elapsed() < 86_800
    assert abs(awake - clocks.awake()) < 60
