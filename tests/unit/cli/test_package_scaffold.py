"""Tests `integrations create`. tests/process/cluster/test_packages.py installs and runs the generated package."""

import json
import os
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner

from cli.integrations.package_scaffold import new_command
from tests.transcripts import note_command, transcribed


def test_a_new_package_passes_its_own_tests_and_is_not_written_over(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    created = json.loads(CliRunner().invoke(new_command, ["help-desk", "--json"]).stdout)
    assert created["package"] == "help-desk-steps"
    assert sorted(created["files"]) == sorted(map(str, Path("help-desk").iterdir()))
    (libraries := tmp_path / "libraries").mkdir()  # It has only the library that a host has.
    (libraries / "msgspec").symlink_to(Path(msgspec.__file__).parent)
    environment = {**os.environ, "PYTHONPATH": f"{Path(__file__).parents[3]}{os.pathsep}{libraries}"}
    done = subprocess.run(
        [sys.executable, "-S", "-m", "unittest"],
        cwd="help-desk",
        env=environment,
        capture_output=True,
        text=True,
    )
    assert (done.returncode, "Ran 5 tests" in done.stderr) == (0, True), done.stderr
    Path("help-desk/README.md").write_text("mine")
    assert CliRunner().invoke(new_command, ["help-desk"]).exit_code != 0
    assert Path("help-desk/README.md").read_text() == "mine"


@pytest.mark.parametrize("name", ["../up", "Acme", "1st", "a-", "a" * 61])
def test_an_invalid_module_name_is_rejected(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    output = CliRunner().invoke(new_command, [name]).output
    note_command(["integrations"], output)
    assert output == transcribed()
    assert not any(tmp_path.iterdir())
