"""Tests for the transcripts that store the wording of messages."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.transcripts import FOLDER, normalize, transcribed

SAMPLE = """
from tests.transcripts import note_command, transcribed

def test_command():
    note_command(["status"], "old\\n## output")
    assert "old\\n## output" == transcribed()

def test_error():
    assert transcribed("error")(ValueError("old error"))
"""


def test_volatile_values_are_replaced(tmp_path: Path) -> None:
    text = f"{tmp_path}/a.json: 3 calls to 127.0.0.1:40123 took 1m2.5s at 2027-01-04 02:00:01Z ({'a1' * 8})"
    assert (
        normalize(text) == "<tmp>/a.json: 3 calls to 127.0.0.1:<port> took <duration> at <date> <time> (<id>)"
    )
    assert normalize("3 d ago") == normalize("3 s ago")
    assert {normalize(f"until {day}14:02") for day in ("", "tomorrow ", "Fri 2026-12-25 ")} == {
        "until <time>"
    }


@pytest.mark.parametrize("message", [None, "", "\n", "The limit is 15 s."])
def test_a_missing_message_or_value_never_matches(message: str | None) -> None:
    assert message != transcribed("5 s")


def test_a_reworded_message_fails_until_its_section_is_updated(
    tmp_path: Path, pytestconfig: pytest.Config
) -> None:
    def run(source: str, *options: str) -> int:
        (tmp_path / "tests/test_a.py").write_text(source)
        command = [sys.executable, "-m", "pytest", "-p", "tests.transcripts", "--assert=plain", *options]
        env = {**os.environ, "PYTHONPATH": str(pytestconfig.rootpath), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        return subprocess.run(command, cwd=tmp_path, env=env | {"PYTEST_ADDOPTS": ""}, check=False).returncode

    (tmp_path / "tests").mkdir()
    (tmp_path / "pytest.ini").touch()
    status, module = tmp_path / FOLDER / "commands/status.txt", tmp_path / FOLDER / "test_a.txt"
    reworded = SAMPLE.replace("old error", "reworded error")
    assert run(SAMPLE, "--update-transcripts") == 0
    assert run(reworded) == 1
    assert run(reworded, "--update-transcripts", "-k", "test_error") == 0
    assert module.read_text() == "## tests/test_a.py::test_error\n> reworded error\n"
    assert status.read_text() == "## tests/test_a.py::test_command\n> old\n| ## output\n"
    assert run(reworded.replace("test_command", "deleted"), "--update-transcripts") == 0
    assert not status.exists()
