"""Tests that the seccomp profile allows the sandbox, and that a profile which blocks namespaces is diagnosed."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.rigs.sandbox_rig import needs_sandbox
from tests.support.system.seccomp import LIBRARY
from tests.unit.deploy.queries import DEPLOY

PROFILE = DEPLOY / "seccomp" / "walls.json"
MEASURE = """
import asyncio
from node.worker.settings import WorkerSettings
from node.worker.sandbox.builder import SandboxBuilder
print(asyncio.run(SandboxBuilder(WorkerSettings()).probe()), end="")
"""

pytestmark = [
    pytest.mark.also_in("workers"),
    needs_sandbox,
    pytest.mark.skipif(LIBRARY is None, reason="libseccomp is not installed"),
]


def probe_sandbox(profile: Path) -> str:
    command = [
        sys.executable,
        "-m",
        "tests.support.system.seccomp",
        str(profile),
        sys.executable,
        "-c",
        MEASURE,
    ]
    return subprocess.check_output(command, cwd=DEPLOY.parent, text=True)


def test_the_sandbox_works_under_the_profile() -> None:
    assert probe_sandbox(PROFILE) == ""


def test_blocked_namespace_syscalls_give_an_error_that_names_the_profile(tmp_path: Path) -> None:
    usual = json.loads(PROFILE.read_text())
    del usual["syscalls"][-1]
    (tmp_path / "usual.json").write_text(json.dumps(usual))
    assert "deploy/seccomp" in probe_sandbox(tmp_path / "usual.json")
