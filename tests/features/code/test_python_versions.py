"""Tests that a history replays on another version of Python, or else that the error names both versions."""

import gc
import json
import os
import subprocess
import sys

import pytest

from node.features.executions.explanations.functions import explain_function
from tests.support.asyncio_programs.histories import record, replayed
from tests.support.guide_steps import ROOT
from tests.support.rigs.code_rig import loaded
from thaiyyal.workflows import registered
from thaiyyal.workflows.asyncio_rules import PYTHON

PROGRAMS = ROOT / "tests/support/asyncio_programs"
OTHER_PYTHON = ROOT / "build/tools/python-3.13/bin/python"
SUM = "sum_of_floats"
OLD_FAULTS = {"timeout_around_a_failed_group", "timeout_during_cleanup", "semaphore_with_free_places"}
"""The programs whose histories from older versions of Python have a behaviour that 3.13 cannot repeat."""
pytestmark = pytest.mark.filterwarnings(
    "ignore:coroutine .* was never awaited"
)  # A replay that differs ends early.


def stored(python):
    """Return the histories that 0.23.0 has recorded on a version of Python."""
    return json.loads((ROOT / f"tests/data/function_histories/{python}.json").read_text())


def commands_of(history):
    return [(step, arguments, is_cancelled) for step, arguments, _, is_cancelled in history["calls"]]


@pytest.fixture(scope="module", autouse=True)
def collect_coroutines():
    """Destroy the unawaited coroutines while their warning is ignored, or it would fail a later test."""
    yield
    gc.collect()


@pytest.fixture
def programs(tmp_path):
    with loaded(tmp_path, (PROGRAMS / "programs.py").read_text(), prelude=""):
        yield registered().keys() - {SUM}


def test_a_function_makes_the_calls_that_it_makes_on_python_3_13(programs):
    native = stored("3.13")
    for name in programs:
        assert commands_of(record(name, 2)) == commands_of(native[name]), name


@pytest.mark.parametrize("version", [1, 2], ids=["stored", "migrated"])
@pytest.mark.parametrize("python", ["3.11", "3.12", "3.13"])
def test_the_histories_of_0_23_replay(programs, python, version):
    histories = stored(python)
    for name in programs - (OLD_FAULTS if python < PYTHON or version > 1 else set()):
        assert replayed(name, histories[name] | {"version": version}) == "completed", name


def test_a_stored_version_makes_the_same_calls_as_on_0_23(programs):
    """A worker of 0.23.0 may replay them during a rolling upgrade."""
    native = stored(min(PYTHON, "3.13"))
    for name in programs - OLD_FAULTS:
        assert commands_of(record(name, 1)) == commands_of(native[name]), name


def test_the_error_names_the_versions_of_python(programs):
    other = "3.13" if PYTHON == "3.11" else "3.11"
    history = stored(other)[SUM]
    assert f"Python {PYTHON}" in replayed(SUM, history)
    error = replayed(SUM, history | {"python": other})
    assert f"last ran on Python {other}, and its replay on Python {PYTHON} differs" in error
    assert "not deterministic" not in error
    assert "Python" not in replayed(SUM, history | {"python": PYTHON})


def test_the_history_has_the_python_of_the_latest_turn(drive, monkeypatch):
    d = drive("""
        @workflow
        async def main(ctx):
            await ctx.call(write, await ctx.signal("go") + len(changes))
            await ctx.signal("go")
        changes = []
    """)
    d.begin()
    d.run()
    assert d.root.calls.python == PYTHON
    monkeypatch.setattr("thaiyyal.workflows.turns.PYTHON", "3.9")
    d.signal("go", 1)
    d.run()
    d.module.changes.append(1)
    d.turns.discard_idle(0)
    d.signal("go", 1)
    d.run()
    [letter] = d.state.deadletters.letters.values()
    assert "Start a worker with Python 3.9" in letter.error.message
    _, advice = explain_function(d.state, d.root, d.state.definitions[d.root.plan].program)
    assert advice.startswith("start a worker with Python 3.9")


def run_on(python, *arguments, given=None):
    done = subprocess.run(
        [python, "-B", PROGRAMS / "histories.py", *arguments],
        input=json.dumps(given),
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=True,
    )
    return json.loads(done.stdout)


@pytest.mark.slow
@pytest.mark.skipif(not OTHER_PYTHON.exists(), reason="needs Python 3.13: make soak SHARD=code")
def test_histories_replay_between_real_interpreters():
    for first, second in ((sys.executable, OTHER_PYTHON), (OTHER_PYTHON, sys.executable)):
        outcomes = run_on(second, "replay", given=run_on(first, "record", "2"))
        of_sum = outcomes.pop(SUM)
        assert set(outcomes.values()) == {"completed"}
        assert PYTHON != "3.11" or ("Python 3.11" in of_sum and "Python 3.13" in of_sum)
    for python in ("3.11", "3.13"):
        outcomes = run_on(OTHER_PYTHON, "replay", given=stored(python))
        differing = {name for name, each in outcomes.items() if each != "completed"}
        assert differing == ({SUM, *OLD_FAULTS} if python == "3.11" else set())
