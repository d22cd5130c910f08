"""Tests that the histories of older versions of Python replay, or else that the error names the versions."""

import gc
import json

import pytest

from node.features.executions.explanations.functions import explain_function
from tests.support.asyncio_programs.histories import record, replayed
from tests.support.guide_steps import ROOT
from tests.support.rigs.code_rig import loaded
from thaiyyal.workflows import registered
from thaiyyal.workflows.asyncio_rules import PYTHON

PROGRAMS = ROOT / "tests/support/asyncio_programs"
OLD_PYTHONS = ["3.11", "3.11.7", "3.12", "3.13"]  # The first is 3.11.2, as in Debian 12.
pytestmark = pytest.mark.filterwarnings(
    "ignore:coroutine .* was never awaited"
)  # A replay that differs ends early.


def stored(python):
    """Return the histories that were recorded on a version of Python, by 0.23.0 if it is an old one."""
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
        yield registered().keys()


def test_a_function_makes_the_calls_that_it_makes_on_python_3_15(programs):
    native = stored("3.15")
    for name in programs:
        assert commands_of(record(name, 2)) == commands_of(native[name]), name


@pytest.mark.parametrize("python", OLD_PYTHONS)
def test_the_histories_of_0_23_replay(programs, python):
    histories = stored(python)
    for name in programs:
        assert replayed(name, histories[name]) == "completed", name


@pytest.mark.parametrize("python", OLD_PYTHONS)
def test_the_histories_of_0_23_replay_after_a_migration(programs, python):
    """A migration needs the current rules, or a call that shows the older ones."""
    histories = stored(python)
    for name in programs - {"sum_of_floats", "timeout_during_cleanup"}:
        assert replayed(name, histories[name] | {"version": 2}) == "completed", name


@pytest.mark.parametrize("python", OLD_PYTHONS)
def test_the_old_rules_make_the_same_calls_as_their_python(programs, python, monkeypatch):
    rules = {"3.11": (3, 11), "3.11.7": (3, 11, 3), "3.12": (3, 12), "3.13": (3, 13)}[python]
    monkeypatch.setattr("thaiyyal.workflows.replays.OLD_RULES", [rules])
    native = stored(python)
    for name in programs:
        assert commands_of(record(name, 1)) == commands_of(native[name]), name


def test_a_stored_version_makes_the_same_calls_as_the_image_of_0_23(programs):
    """A worker of 0.23.0 may replay them during a rolling upgrade."""
    native = stored("3.13")
    for name in programs:
        assert commands_of(record(name, 1)) == commands_of(native[name]), name


def test_the_error_names_the_versions_of_python(programs):
    name = "sum_of_floats"
    history = stored("3.13")[name]
    history["calls"][0][1]["what"] = 2
    assert f"Python {PYTHON}" in replayed(name, history)
    error = replayed(name, history | {"python": "3.16"})
    assert f"last ran on Python 3.16, and its replay on Python {PYTHON} differs" in error
    assert "not deterministic" not in error
    assert "Python" not in replayed(name, history | {"python": PYTHON})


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
