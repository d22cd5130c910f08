"""Retrying a failed loop runs only its unfinished items."""

from __future__ import annotations

from node.coordinator.run import commands as c
from node.coordinator.state.executions.execution import Execution, encode_execution
from node.coordinator.state.executions.scopes import held_bytes
from node.coordinator.state.feature_levels import LEVEL
from tests.unit.coordinator.plans import Machine, Seg, done, failed, make_plan, open_attempts, spawns, stopped

PLAN = make_plan([Seg(body=1), Seg(scope=1), Seg()])
ITEMS = [b"\x0a", b"\x0b", b"\x0c", b"\x0d"]


def machine() -> tuple[Machine, Execution]:
    """Start a loop over four items, two at a time, in parallel with another step."""
    m = Machine(PLAN)
    m.do(c.RaiseLevel(LEVEL))
    x = m.start(PLAN)
    m.report(x, 0, spawns(PLAN, 0, ITEMS))
    return m, x


def retry_execution(m: Machine, x: Execution) -> Execution:
    assert m.finished.pop(x.id).status == "failed"
    m.do(c.Revive(x.id, encode_execution(x), "ann", "", "key"))
    return m.state.executions[x.id]


def items_of(x: Execution) -> list[int]:
    return sorted(path[0] for _, path, _ in open_attempts(x) if path)


def test_items_completed_before_or_after_the_failure_do_not_run_again() -> None:
    m, x = machine()
    m.report(x, 2, done(PLAN, 2))
    m.report(x, 1, done(PLAN, 1, b"\x05"), path=(0,))
    m.report(x, 1, failed("s1"), path=(1,))
    m.report(x, 1, done(PLAN, 1, b"\x07"), path=(2,))  # already in flight
    x = retry_execution(m, x)
    m.report(x, 0, spawns(PLAN, 0, ITEMS))
    assert items_of(x) == [1, 3]
    for item in (1, 3):
        m.report(x, 1, done(PLAN, 1, b"\x01"), path=(item,))
    assert x.attempts[0].resume is not None
    assert x.attempts[0].resume.startswith(b"\x94\xc0\x94\x05\x01\x07\x01")
    m.report(x, 0, done(PLAN, 0))
    assert x.status == "completed"
    assert x.kept is None


def test_a_loop_stopped_by_another_steps_failure_also_resumes() -> None:
    m, x = machine()
    m.report(x, 1, done(PLAN, 1, b"\x05"), path=(0,))
    m.report(x, 2, failed("s2"))
    for item in (1, 2):
        m.report(x, 1, stopped(), path=(item,))
    x = retry_execution(m, x)
    m.report(x, 0, spawns(PLAN, 0, ITEMS))
    assert items_of(x) == [1, 2]


def test_different_items_restart_the_loop_and_release_the_old_results() -> None:
    m, x = machine()
    m.report(x, 2, done(PLAN, 2))
    m.report(x, 1, done(PLAN, 1, b"\x05"), path=(0,))
    m.report(x, 1, failed("s1"), path=(1,))
    m.report(x, 1, stopped(), path=(2,))
    x = retry_execution(m, x)
    m.report(x, 0, spawns(PLAN, 0, [*ITEMS[:3], b"\x0e"]))
    assert items_of(x) == [0, 1]
    assert not x.kept
    assert x.held == held_bytes(x)
