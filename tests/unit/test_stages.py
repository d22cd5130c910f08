"""`python -m tests`: stages side by side, and a second look at what failed."""

from __future__ import annotations

import os
import sys
from pathlib import Path

import pytest

from tests import seeds
from tests.__main__ import ROOT, Stage, main, pytest_command, run_stages

MEETS = """
import sys, time
from pathlib import Path
here, there = map(Path, sys.argv[1:])
here.touch()
for _ in range(2000):
    if there.exists():
        sys.exit(0)
    time.sleep(0.01)
sys.exit("the other one is not running")
"""

TESTS = """
from pathlib import Path

def test_alone():
    assert not Path("busy").exists()

def test_never():
    assert False

def test_always():
    pass
"""


def wait_for(name: str) -> str:
    return f"import os, time\nwhile not os.path.exists({name!r}): time.sleep(0.01)\n"


BUSY = "open('busy', 'w').close()\n" + wait_for("seen") + "os.unlink('busy')"


def meeting(name: str, other: str, folder: Path, *, beside: bool) -> Stage:
    """Ends well only if the other one runs at the same time."""
    command = (sys.executable, "-c", MEETS, str(folder / name), str(folder / other))
    return Stage(name, "meets another", 60, (command,), beside=beside)


def test_a_stage_that_waits_runs_beside_the_one_before_it(tmp_path: Path) -> None:
    stages = [meeting("a", "b", tmp_path, beside=False), meeting("b", "a", tmp_path, beside=True)]
    totals = run_stages(stages, dict(os.environ))
    assert (totals.failed_stages, [line.split()[0] for line in totals.lines]) == ([], ["a", "b"])


def test_what_fails_is_run_again_once_nothing_else_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    """One test fails while the other stage runs, one fails always."""
    monkeypatch.setattr("tests.__main__.ROOT", tmp_path)
    (tmp_path / "test_some.py").write_text(TESTS)
    stages = [
        Stage("first", "is busy", 60, ((sys.executable, "-c", BUSY),)),
        Stage(
            "second",
            "has tests",
            60,
            (
                (sys.executable, "-c", wait_for("busy")),
                pytest_command("-p", "no:cacheprovider", "--rootdir=.", "test_some.py"),
                (sys.executable, "-c", "open('seen', 'w').close()"),
            ),
            beside=True,
        ),
    ]
    totals = run_stages(stages, dict(os.environ))
    assert totals.failed_stages == ["second"]
    assert [name.rpartition("::")[2] for name in totals.failed] == ["test_never"]
    assert [name.rpartition("::")[2] for name in totals.unsteady] == ["test_alone"]
    assert totals.passed == 2
    printed = capfd.readouterr().out
    assert printed.index("=== first") < printed.index("=== second") < printed.index("a second look at 2")


FAILS_WITH_ITS_FIRST_SEED = """
from pathlib import Path
from tests.seeds import fresh_seed

def test_seed():
    seed, first = str(fresh_seed()), Path("first")
    if not first.exists():
        first.write_text(seed)
    assert seed != first.read_text()
"""


def test_a_fresh_seed_that_fails_is_not_taken_for_unsteady(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "test_some.py").write_text(FAILS_WITH_ITS_FIRST_SEED)
    command = pytest_command("-p", "no:cacheprovider", "--rootdir=.", "test_some.py")
    monkeypatch.setattr("tests.__main__.ROOT", tmp_path)
    monkeypatch.setattr("tests.__main__.STAGES", [Stage("seeds", "draws one", 60, (command,))])
    monkeypatch.setattr("sys.argv", ["tests"])
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.delenv(seeds.VARIABLE, raising=False)
    assert main() == 1
    printed = capfd.readouterr().out
    assert "a second look at 1" in printed
    assert f"FRESH_SEED={(tmp_path / 'first').read_text()}" in printed.splitlines()[0]
