"""The profile for containers lets a node build walls; one without its namespaces is named as the cause."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.seccomp import LIBRARY
from tests.unit.deploy.queries import DEPLOY
from tests.walls import needs_walls

PROFILE = DEPLOY / "seccomp" / "walls.json"
MEASURE = """
import asyncio
from node.worker.settings import WorkerSettings
from node.worker.sandbox.builder import SandboxBuilder as Wall
print(asyncio.run(Wall(WorkerSettings()).measure()), end="")
"""

pytestmark = [needs_walls, pytest.mark.skipif(LIBRARY is None, reason="libseccomp is not installed")]


def why_no_walls(profile: Path) -> str:
    command = [sys.executable, "-m", "tests.seccomp", str(profile), sys.executable, "-c", MEASURE]
    return subprocess.check_output(command, cwd=DEPLOY.parent, text=True)


def test_under_the_profile_there_are_walls() -> None:
    assert why_no_walls(PROFILE) == ""


def test_without_the_calls_for_namespaces_the_node_names_the_profile(tmp_path: Path) -> None:
    usual = json.loads(PROFILE.read_text())
    del usual["syscalls"][-1]
    (tmp_path / "usual.json").write_text(json.dumps(usual))
    assert "deploy/seccomp" in why_no_walls(tmp_path / "usual.json")
