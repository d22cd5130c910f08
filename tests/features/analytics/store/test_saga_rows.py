"""The rows of executions with compensations, `finally` steps and races."""

from __future__ import annotations

import pytest

from node.features.analytics.schema import RowBatch
from tests.features.analytics.store.test_rows import KINDS, rows_of
from tests.support.rigs.saga_rig import ROOT, SagaDriver, step, undoable, workflow

NO = step("no", "fail")


def run_slowly(driver):
    """Run all tasks. Each waits 1,000 s for a worker."""
    while ready := driver.ready():
        driver.now += 1000
        driver.report(driver.dispatch(ready[0][0]))


def rows_in(driver, id=ROOT) -> RowBatch:
    x = driver.executions[id]
    rows = rows_of(x, driver.state.definitions[x.plan].plan)
    [row] = rows.executions
    assert sum(getattr(row, kind) for kind in KINDS) == pytest.approx(row.duration_s, abs=0.5)
    return rows


def test_handlers_have_a_phase_and_are_neither_items_nor_on_the_path():
    loop, inner = (
        step("loop", "for_each", items=[1, 2], max_concurrency=1),
        step("inner", "for_each", items=[1]),
    )
    driver = SagaDriver()
    nodes = [loop, *undoable("book"), inner, step("tell"), NO, step("close")]
    driver.start(
        workflow(nodes, "loop:item book", "loop no", "undo_book inner:item tell", **{"finally": "close"})
    )
    run_slowly(driver)
    rows = rows_in(driver)
    [row] = rows.executions
    assert (row.compensated, row.path, row.path_counts) == (True, ["loop", "book", "no"], [1, 2, 1])
    assert [(each.step, each.phase, each.loop_path) for each in rows.steps if each.type == "write"] == [
        ("book", None, (0,)),
        ("book", None, (1,)),
        ("undo_book", "compensation", (1,)),
        ("tell", "compensation", (1, 0)),
        ("undo_book", "compensation", (0,)),
        ("tell", "compensation", (0, 0)),
        ("close", "finally", ()),
    ]


def test_a_reopened_child_counts_as_retried_and_its_parent_waits_for_it():
    driver = SagaDriver()
    driver.register("child", workflow(undoable("book")))
    driver.start(
        workflow(
            [step("call", "sub_workflow", workflow_id="child"), NO, step("close")],
            "call no",
            **{"finally": "close"},
        )
    )
    run_slowly(driver)
    [child] = driver.executions.keys() - {ROOT}
    [row] = rows_in(driver, child).executions
    assert (row.status, row.retries, row.compensated, row.path) == ("cancelled", 1, True, ["book"])
    assert [wait.duration_s for wait in rows_in(driver).waits if wait.waited_for == "cleanup"] == [1000]


def test_only_the_winner_of_a_race_is_on_the_critical_path():
    nodes = [
        step("paid", "wait_signal", name="paid"),
        step("timer", "delay", duration="24h"),
        step("first", "race"),
    ]
    driver = SagaDriver()
    driver.start(workflow(nodes, "paid first", "timer first"))
    run_slowly(driver)
    driver.signal("paid")
    run_slowly(driver)
    rows = rows_in(driver)
    assert not rows.executions[0].compensated
    assert {each.step: (each.status, each.critical) for each in rows.steps} == {
        "paid": ("completed", True),
        "timer": ("stopped", False),
        "first": ("completed", True),
    }
