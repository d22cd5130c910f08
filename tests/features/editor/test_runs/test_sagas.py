"""Test runs of workflows with compensations, `finally` steps, races and restarts."""

from __future__ import annotations

from datetime import datetime

import pytest

from node.features.editor.test_runs.planning.context import ResolutionContext
from node.features.editor.test_runs.planning.derive import derive_test_run
from node.features.editor.test_runs.planning.editor_workflow import EditorWorkflow
from node.features.editor.test_runs.planning.sample_definition import load_with_placeholders
from node.features.editor.test_runs.planning.verdicts import SampleStepRun
from node.features.editor.test_runs.sample_runs.local import run_sample
from node.features.templates.format.publishing.execution_sample import sample_results
from node.language.definition import LoadError
from node.language.steps.base import StepType
from node.language.values import to_json
from tests.support.rigs.saga_rig import SagaDriver, step, undoable, workflow

NO = step("no", "fail", message="no")
FINALLY = {"finally": "close"}
ITEMS = workflow(
    [step("loop", "for_each", items=["x", "y"], max_concurrency=1), *undoable("book"), NO, step("close")],
    "loop:item book",
    "loop no",
    **FINALLY,
)
RACE = workflow(
    [
        step("timer", "delay", duration="24h"),
        step("paid", "wait_signal", name="paid"),
        step("withdrawn", "wait_signal", name="withdrawn"),
        step("first", "race"),
    ],
    "timer first",
    "paid:received first",
    "withdrawn first",
)
RESTART = workflow([step("again", "restart", inputs={"page": 2})])
REFUSED = {"$error": {"code": "refused"}}


def sampled(tree, **results):
    return run_sample(
        tree, {"results": results, "expect_error": {"node": "no"} if NO in tree["nodes"] else None}
    )


def test_a_mocked_run_compensates_each_item_and_then_runs_finally():
    verdict = sampled(ITEMS, book={"$each": 1}, undo_book=["freed x", "freed y"], close="closed")
    assert (verdict.passed, verdict.unused) == (True, ())
    assert [(run.id, run.path, run.value) for run in verdict.steps[-3:]] == [
        ("undo_book", (1,), "freed y"),
        ("undo_book", (0,), "freed x"),
        ("close", (), "closed"),
    ]


def test_a_failing_mocked_compensation_does_not_wait_as_a_dead_letter():
    verdict = sampled(ITEMS, book={"$each": 1}, undo_book=[None, REFUSED], close=None)
    assert [run.status for run in verdict.steps[-3:]] == ["failed", "completed", "completed"]


def test_a_missing_mock_of_a_handler_fails_the_test():
    verdict = sampled(workflow([step("a"), step("close")], **FINALLY), a=1)
    assert (verdict.status, [each.place for each in verdict.differences]) == ("completed", ["results.close"])


def test_a_sample_from_an_execution_has_the_results_of_its_handlers():
    runs = [
        SampleStepRun("undo_book", (1, 0), "completed", "y"),
        SampleStepRun("close", (1,), "completed", "z"),
    ]
    assert sample_results(load_with_placeholders(ITEMS).plan, runs, ()) == {
        "undo_book": [None, "y"],
        "close": "z",
    }


@pytest.mark.parametrize("winner", ["paid", "withdrawn", "timer"])
def test_the_branch_with_a_mock_wins_a_race(winner):
    verdict = sampled(RACE, **({} if winner == "timer" else {winner: 7}))
    assert (verdict.passed, verdict.final_output["winner"]) == (True, winner)
    assert [run.id for run in verdict.steps] == [winner, "first"]


def test_a_mocked_run_ends_at_a_restart():
    assert sampled(RESTART).final_output == {"page": 2}


def test_a_custom_step_named_restart_is_mocked():
    own = {"restart": StepType("restart", (), "write", pytest.fail, needs_data=False)}
    verdict = run_sample(
        workflow([step("own", "restart")]), {"results": {"own": "restarted"}}, step_types=own
    )
    assert verdict.final_output == "restarted"


def test_a_mocked_http_error_has_a_status():
    tree = workflow(
        [
            step("get", "http", url="https://x.example"),
            step("e", "expression", expression="input.error.status"),
        ],
        "get:error e",
    )
    assert sampled(tree, get={"$error": {"code": "http_status", "status": 404}}).final_output == 404


def run_test(tree, step_id, extent, *, send=(), **pins):
    """Run a test run to its end, and return the driver."""
    editor = EditorWorkflow(tree | {"_samples": {"results": pins}}, {"write": "write"})
    derived = derive_test_run(ResolutionContext(workflow=editor, now=datetime.now), step_id, extent, send)
    driver = SagaDriver()
    driver.start(derived.definition, to_json(derived.inputs))
    driver.run()
    assert len(driver.executions) == 1
    return driver


SAGA = workflow(
    [step("n", "number", value=3), *undoable("book"), step("tell"), NO, step("close")],
    "n book no",
    "undo_book tell",
    key="inputs.order",
    debounce={"wait": "1h", "max_wait": "2h"},
    on_failure="alert",
    **FINALLY,
)
WRITES = ("book", "undo_book", "tell", "close")


@pytest.mark.parametrize("extent", ["step", "up_to"])
def test_testing_a_step_runs_no_handler(extent):
    assert run_test(SAGA, "book", extent, send=WRITES).written == ["book"]


def test_a_failure_on_the_way_to_a_step_compensates_nothing():
    driver = run_test(SAGA, "no", "up_to", send=WRITES)
    assert (driver.root.status, driver.written) == ("failed", ["book"])


@pytest.mark.parametrize("extent", ["step", "up_to"])
def test_a_compensation_is_tested_with_the_values_of_its_step(extent):
    driver = run_test(SAGA, "undo_book", extent, send=WRITES, book="seat 4")
    assert driver.effects == [("undo_book", {"input": 3, "result": "seat 4"})]


def test_a_compensation_in_a_loop_is_tested_with_an_item():
    driver = run_test(ITEMS, "undo_book", "step", send=WRITES, book="seat 4")
    assert driver.effects == [("undo_book", {"input": "x", "result": "seat 4"})]


def test_a_compensation_needs_the_result_of_its_step():
    with pytest.raises(LoadError) as raised:
        run_test(SAGA, "undo_book", "step", send=WRITES)
    assert (raised.value.code, raised.value.problems[0].path) == ("values_missing", "book")


def test_a_finally_step_is_tested_with_a_completed_execution():
    [(_, outcome)] = run_test(SAGA, "close", "step", send=WRITES).effects
    assert outcome == {"status": "completed", "error": None, "compensation": "none"}


def test_a_whole_run_compensates_and_drops_the_settings_that_affect_others():
    driver = run_test(SAGA, None, "to_end", send=WRITES)
    control = driver.state.definitions[driver.root.plan].plan
    assert (driver.written, control.key, control.window, control.on_failure) == (list(WRITES), None, None, "")


def test_the_writes_of_handlers_need_confirmation():
    with pytest.raises(LoadError) as raised:
        run_test(SAGA, None, "to_end", send=["book"])
    assert {each.path for each in raised.value.problems} == {"undo_book", "tell", "close"}


@pytest.mark.parametrize(("tree", "pins"), [(SAGA, {"book": 1}), (ITEMS, {"book": 1}), (ITEMS, {"loop": []})])
def test_a_pinned_step_is_not_compensated(tree, pins):
    assert run_test(tree, None, "to_end", send=["close"], **pins).written == ["close"]


def test_a_race_is_tested_with_the_input_that_has_a_value():
    tree = workflow(RACE["nodes"][1:], "paid first", "withdrawn first")
    assert run_test(tree, "first", "step", withdrawn={"payload": 1}).result("first")["winner"] == "withdrawn"


@pytest.mark.parametrize("extent", ["step", "up_to", "to_end"])
def test_a_tested_restart_returns_the_next_inputs(extent):
    assert run_test(RESTART, "again", extent).result("again") == {"page": 2}
