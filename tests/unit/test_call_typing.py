"""Runs mypy on the calls in tests/data/typing/calls.py, with and without the plugin."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
CALLS = ROOT / "tests/data/typing/calls.py"
LINES = dict(enumerate(CALLS.read_text().splitlines(), 1))

pytestmark = [pytest.mark.also_in("code"), pytest.mark.slow]


def reported_lines(folder: Path, settings: str) -> set[str]:
    (folder / "mypy.ini").write_text(f"[mypy]\nmypy_path = {ROOT}\nfollow_imports = silent\n{settings}")
    ran = subprocess.run([sys.executable, "-m", "mypy", CALLS], cwd=folder, capture_output=True, text=True)
    assert ran.returncode == 1, ran.stdout + ran.stderr
    return {LINES[int(number)] for number in re.findall(r"calls\.py:(\d+): error", ran.stdout)}


def test_the_plugin_reports_exactly_the_wrong_calls(tmp_path):
    wrong = {line for line in LINES.values() if line.endswith(("# error", "# plugin"))}
    assert reported_lines(tmp_path, "plugins = thaiyyal.mypy") == wrong


def test_only_steps_with_a_later_ctx_need_the_plugin(tmp_path):
    wrong = {line for line in LINES.values() if line.endswith("# error") and "last" not in line}
    assert {line for line in reported_lines(tmp_path, "") if "last" not in line} == wrong


def test_mypy_accepts_the_project_that_init_creates(tmp_path):
    subprocess.run([Path(sys.executable).with_name("thaiyyal-node"), "init", tmp_path], check=True)
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", "steps", "workflows"]
    env = os.environ | {"MYPYPATH": str(ROOT)}
    ran = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True)
    assert ran.returncode == 0, ran.stdout + ran.stderr
