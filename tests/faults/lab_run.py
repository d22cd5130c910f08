"""Runs `jepsen-style/run.py` from a test."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.nodes.node_process import ROOT

RUN = [sys.executable, str(ROOT / "jepsen-style" / "run.py")]
NOT_POSSIBLE = 3


def run(directory: Path, *options: str, timeout_s: float = 280) -> subprocess.CompletedProcess[str]:
    """Run the fault lab once. Skip the test with the reason if this machine does not support it."""
    command = [*RUN, "--out", str(directory), *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=timeout_s, check=False)
    if done.returncode == NOT_POSSIBLE and "not possible here" in done.stderr:
        pytest.skip(done.stderr.strip().splitlines()[-1])
    return done
