"""A late result resolves the write that blocks a cleanup, and never takes back what a workflow has done."""

import pytest

from node.coordinator.run import commands as c
from node.coordinator.run.retries.in_doubt_writes import key_suffix
from node.coordinator.state.executions.execution import Attempt
from node.language.messages import SegmentResult, StepError
from tests.support.rigs.saga_rig import ROOT, SagaDriver, step, undoable, value, workflow


def lose(driver, step_id):
    """Lose the worker of a write, and return a function that delivers the outcome late."""
    key = driver.dispatch(step_id)
    del driver.dispatched[key]
    driver.apply(c.Lost(*key, "worker_lost", "the worker was silent", False))
    number = driver.state.definitions[driver.root.plan].plan.step_ids.index(step_id)

    def deliver(error=None):
        outputs = {} if error else {number: value("receipt")}
        driver.apply(c.LateResult("default", *key, SegmentResult(outputs, (), None, {}, error)))

    return deliver


def blocked_cleanup():
    driver = SagaDriver()
    driver.start(workflow([*undoable("reserve"), *undoable("charge")], "reserve charge"))
    driver.run(until=["charge"])
    deliver = lose(driver, "charge")
    assert driver.view().cleanup.compensation == "blocked"
    return driver, deliver


def test_a_late_success_is_compensated_with_its_result():
    driver, deliver = blocked_cleanup()
    deliver()
    driver.run()
    undone = [(id, given["result"]) for id, given in driver.effects[1:]]
    assert undone == [("undo_charge", "receipt"), ("undo_reserve", "reserve result")]
    assert driver.root.status == "failed"
    driver.check_recordings()


def test_a_late_refusal_is_not_compensated():
    driver, deliver = blocked_cleanup()
    deliver(StepError("declined", "no funds", "charge", in_doubt=False))
    driver.run()
    assert (driver.written, driver.root.status) == (["reserve", "undo_reserve"], "failed")


def test_a_late_timeout_leaves_the_doubt():
    driver, deliver = blocked_cleanup()
    deliver(StepError("timeout", "too slow", "charge"))
    assert driver.view().cleanup.compensation == "blocked"


def test_a_result_is_shown_beside_a_step_whose_error_the_workflow_has_handled():
    driver = SagaDriver()
    driver.start(
        workflow([step("charge"), step("notify"), step("ship")], "charge:error notify", "charge ship")
    )
    lose(driver, "charge")()
    driver.run()
    charge = driver.view().steps[0]
    assert (driver.written, driver.root.status) == (["notify"], "completed")
    assert (charge.in_doubt, charge.late_result.result) == (False, value("receipt"))
    assert [event.step for event in driver.events(ROOT) if event.type == "late_result"] == ["charge"]
    driver.check_recordings()


@pytest.mark.parametrize(("in_doubt", "suffix"), [(False, ":r1"), (None, "")])
def test_a_redrive_gets_a_new_idempotency_key_only_after_a_declared_late_refusal(in_doubt, suffix):
    driver = SagaDriver()
    driver.start(workflow([step("charge", policy={"on_exhausted": "dead_letter"})]))
    lose(driver, "charge")(
        StepError("step_failed", "no funds", "charge", False, type="StepFailed", in_doubt=in_doubt)
    )
    x = driver.root
    assert key_suffix(x, driver.state.definitions[x.plan].program, x, Attempt(0, generation=1)) == suffix
