"""Compensations, `finally` steps and deadlines in the state machine."""

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.executions.saga import PERSON
from tests.support.rigs.language_v2_rig import v2
from tests.support.rigs.saga_rig import ROOT, step, undoable, value, workflow

TRIP = [*undoable("flight"), *undoable("hotel"), step("pay"), step("close")]
WITH_FINALLY = {"finally": "close"}


def trip(**policy):
    return workflow(TRIP, "flight hotel pay", **WITH_FINALLY, **policy)


def resolve(step_id, result=None, path=()):
    return c.ResolveWrite(ROOT, step_id, path, result, "ann", "", "")


def only_dead_letter(driver):
    [number] = driver.state.deadletters.letters
    return number


def test_a_completed_execution_runs_only_its_finally_steps(driver):
    driver.start(trip())
    driver.run()
    assert driver.written == ["flight", "hotel", "pay", "close"]
    assert driver.effects[-1][1] == {"status": "completed", "error": None, "compensation": "none"}
    assert (driver.root.status, driver.root.saga.pending) == ("completed", {})


def test_a_failure_compensates_in_reverse_order_with_each_input_and_result(driver):
    driver.start(trip())
    driver.run(until=["pay"])
    driver.fail("pay")
    driver.run()
    error = {"code": "refused", "message": "refused", "step": None}
    assert driver.effects[2:] == [
        ("undo_hotel", {"input": "flight result", "result": "hotel result"}),
        ("undo_flight", {"input": None, "result": "flight result"}),
        ("close", {"status": "failed", "error": error, "compensation": "completed"}),
    ]
    assert len(set(driver.keys)) == 5
    assert (driver.root.status, driver.root.error.code) == ("failed", "refused")


def test_a_refused_write_is_not_compensated(driver):
    driver.start(trip())
    driver.run(until=["hotel"])
    driver.fail("hotel")
    driver.run()
    assert driver.written == ["flight", "undo_flight", "close"]


@pytest.mark.parametrize("cause", ["cancel", "deadline"])
def test_a_running_write_finishes_and_is_compensated_first(driver, cause):
    driver.start(trip(deadline="1h"))
    driver.run(until=["hotel"])
    running = driver.dispatch("hotel")
    driver.apply(c.Cancel(ROOT, "")) if cause == "cancel" else driver.wait(3600)
    assert driver.ready() == []
    driver.report(running)
    driver.run()
    assert driver.written == ["flight", "hotel", "undo_hotel", "undo_flight", "close"]
    assert driver.root.status == ("cancelled" if cause == "cancel" else "failed")


def test_neither_the_deadline_nor_a_cancellation_interrupts_compensation(driver):
    driver.start(trip(deadline="1h"))
    driver.run(until=["pay"])
    driver.fail("pay")
    driver.wait(7200)
    driver.apply(c.Cancel(ROOT, ""))
    driver.run()
    assert driver.written[2:] == ["undo_hotel", "undo_flight", "close"]
    assert driver.root.error.code == "refused"


def test_cancelling_a_paused_execution_compensates_it(driver):
    driver.start(trip())
    driver.run(until=["hotel"])
    driver.apply(c.Pause(ROOT, "ann", "", ""), c.Cancel(ROOT, ""))
    driver.run()
    assert (driver.written, driver.root.status) == (["flight", "undo_flight", "close"], "cancelled")


def test_each_item_of_a_loop_is_compensated_with_its_own_values(driver):
    nodes = [
        step("each", "for_each", items=["a", "b", "c"], max_concurrency=1),
        step("name", "expression", expression="upper(item)"),
        step("book", policy={"undo": "cancel"}),
        step("cancel", send="{{ item }} {{ node.name }} {{ input.input }} {{ result }}"),
        step("stop", "fail"),
    ]
    driver.start(workflow(nodes, "each:item name book", "each:done stop"))
    driver.run()
    assert [sent for _, sent in driver.effects[3:]] == [
        "c C C book result",
        "b B B book result",
        "a A A book result",
    ]
    assert len(set(driver.keys)) == 6


def test_an_in_doubt_write_blocks_the_saga_until_a_person_says_that_it_took_effect(driver):
    driver.start(trip())
    driver.run(until=["hotel"])
    driver.fail("hotel", "outcome_unknown")
    assert (driver.ready(), driver.root.saga.waits_for) == ([], PERSON)
    assert "these writes are: `hotel`" in driver.apply(resolve("flight")).message
    driver.apply(resolve("hotel", value("room 7")))
    driver.run()
    assert driver.effects[1] == ("undo_hotel", {"input": "flight result", "result": "room 7"})
    assert driver.written[2:] == ["undo_flight", "close"]


@pytest.mark.parametrize("in_doubt", ["hotel", "pay"])
def test_an_in_doubt_write_that_did_not_take_effect_is_not_compensated(driver, in_doubt):
    driver.start(trip())
    driver.run(until=[in_doubt])
    driver.fail(in_doubt, "outcome_unknown")
    assert driver.ready() == []
    driver.apply(resolve(in_doubt))
    driver.run()
    assert ("undo_hotel" in driver.written, driver.root.status) == (in_doubt == "pay", "failed")


def test_a_safe_compensation_runs_for_an_in_doubt_write(driver):
    driver.start(workflow(undoable("hotel", undo_if_in_doubt=True)))
    driver.fail("hotel", "outcome_unknown")
    driver.run()
    assert driver.effects == [("undo_hotel", {"input": None, "result": None})]
    assert (driver.root.status, driver.root.retry_state.in_doubt) == ("failed", {})


def test_a_failed_compensation_waits_as_a_dead_letter_and_blocks_the_earlier_ones(driver):
    driver.start(trip())
    driver.run(until=["pay"])
    driver.fail("pay")
    driver.fail("undo_hotel")
    assert driver.ready() == []
    driver.apply(c.RedriveDeadLettersCommand([only_dead_letter(driver)]))
    driver.run()
    assert (driver.written[2:], driver.root.saga.failed) == (["undo_hotel", "undo_flight", "close"], 0)


def test_the_dead_letter_of_a_compensation_never_expires(driver):
    driver.start(trip())
    driver.run(until=["pay"])
    driver.fail("pay")
    driver.fail("undo_hotel")
    assert driver.state.deadletters.letters[only_dead_letter(driver)].expires == 0


def test_a_purged_compensation_is_recorded_as_failed_and_the_others_continue(driver):
    driver.start(trip())
    driver.run(until=["pay"])
    driver.fail("pay")
    driver.fail("undo_hotel")
    driver.apply(c.PurgeDeadLettersCommand([only_dead_letter(driver)]))
    driver.run()
    assert driver.written[2:] == ["undo_flight", "close"]
    assert driver.effects[-1][1]["compensation"] == "failed"
    assert [each.step for each in driver.root.saga.failures] == ["hotel"]


def test_terminate_records_what_it_skips(driver):
    driver.start(trip())
    driver.run(until=["pay"])
    driver.apply(c.Terminate(ROOT, "ann", "", ""))
    [skipped] = [event.detail for event in driver.events() if event.type == "cleanup_skipped"]
    assert skipped == {"compensations": 2, "steps": ["hotel", "flight"], "has_finally": True}
    assert driver.ready() == []


def test_a_failure_with_nothing_to_compensate_can_be_retried_and_runs_finally_again(driver):
    driver.start(trip())
    driver.fail("flight")
    driver.run()
    driver.retry()
    driver.run()
    assert (driver.written, driver.root.status) == (["close", "flight", "hotel", "pay", "close"], "completed")
    assert len(set(driver.keys)) == 5


def test_handlers_read_the_latest_variables(driver):
    nodes = [
        step("seven", "number", value=7),
        step("store", "variable", var_name="n", var_op="set"),
        step("close", send="{{ variables.n }}"),
    ]
    driver.start(workflow(nodes, "seven store", **WITH_FINALLY))
    driver.run()
    assert driver.effects == [("close", 7)]


# ---- children


def call(policy=None, **data):
    return step("call", "sub_workflow", policy, workflow_id="trip", **data)


def test_a_completed_child_is_compensated_in_its_turn(driver):
    driver.register("trip", trip())
    nodes = [*undoable("before"), call(), *undoable("after"), step("stop", "fail")]
    driver.start(workflow(nodes, "before call after stop"))
    driver.run()
    assert driver.written[5:] == ["after", "undo_after", "undo_hotel", "undo_flight", "undo_before"]
    assert [x.status for x in driver.executions.values()] == ["failed", "cancelled"]


def test_a_parent_without_undo_compensates_its_completed_grandchild(driver):
    driver.register("trip", trip())
    driver.register("middle", workflow([call()]))
    driver.start(
        workflow([step("go", "sub_workflow", workflow_id="middle"), step("stop", "fail")], "go stop")
    )
    driver.run()
    assert (driver.written[4:], driver.root.status) == (["undo_hotel", "undo_flight"], "failed")


@pytest.mark.parametrize("workflow_id", ["trip", "middle"])
def test_a_parent_without_undo_compensates_a_child_that_completes_after_its_failure(driver, workflow_id):
    driver.register("trip", trip())
    driver.register("middle", workflow([call()]))
    driver.start(workflow([step("go", "sub_workflow", workflow_id=workflow_id), step("other")]))
    driver.run(until=["close", "other"])
    driver.fail("other")
    driver.run()
    assert (driver.written[3:], driver.root.status) == (["close", "undo_hotel", "undo_flight"], "failed")


@pytest.mark.parametrize("result", [None, value("paid")])
def test_resolving_a_write_of_a_completed_child_does_not_change_the_undo_of_its_step(driver, result):
    driver.register("trip", workflow([step("pay"), step("note")], "pay:error note"))
    nodes = [call({"undo": "refund"}), step("refund", send="{{ result.value }}"), step("stop", "fail")]
    driver.start(workflow(nodes, "call stop"))
    driver.run(until=["pay"])
    driver.fail("pay", "outcome_unknown")
    driver.run()
    driver.apply(resolve("call", result))
    driver.run()
    assert driver.effects[1:] == [("refund", "note result")]


def test_a_running_child_compensates_itself_before_its_parent_does(driver):
    driver.register("trip", trip())
    driver.start(workflow([*undoable("before"), call()], "before call"))
    driver.run(until=["pay"])
    driver.apply(c.Cancel(ROOT, ""))
    driver.run()
    assert driver.written[3:] == ["undo_hotel", "undo_flight", "close", "undo_before"]


@pytest.mark.parametrize("stopped_at", ["close", "call", "last"])
def test_the_undo_of_a_sub_workflow_step_replaces_those_of_its_completed_child(driver, stopped_at):
    driver.register("trip", trip())
    nodes = [call({"undo": "refund"}), step("refund", send="{{ result.value }}"), step("last")]
    driver.start(workflow(nodes, "call last"))
    driver.report(driver.dispatch("call"))
    driver.run(until=[stopped_at])
    driver.apply(c.Cancel(ROOT, ""))
    driver.run()
    assert driver.effects[4:] == [("refund", "pay result")]


@pytest.mark.parametrize("stopped_at", ["pay", "last"])
def test_the_compensation_of_a_child_borrows_the_slot_of_its_waiting_parent(driver, stopped_at):
    limit = {"key": "'account'", "max": 1}
    nodes = [
        step("book", policy={"undo": "refund"}),
        step("refund", policy={"concurrency": limit}),
        step("pay"),
    ]
    driver.register("trip", workflow(nodes, "book pay"))
    driver.start(workflow([call(), step("last")], "call last", concurrency=limit))
    driver.run(until=[stopped_at])
    driver.apply(c.Cancel(ROOT, ""))
    driver.run()
    assert (driver.written[-1], driver.root.status) == ("refund", "cancelled")


def test_a_compensated_child_is_not_retried(driver):
    driver.register("trip", trip())
    driver.start(workflow([call({"retry": {"max_attempts": 3}})]))
    driver.run(until=["pay"])
    driver.fail("pay")
    driver.run()
    assert "its writes were compensated, so it cannot be retried" in driver.root.error.message
    driver.retry()
    driver.run()
    assert (driver.root.status, driver.written.count("flight")) == ("failed", 1)


def test_an_in_doubt_write_of_a_plain_child_blocks_its_parent(driver):
    driver.register("trip", workflow([step("pay")]))
    driver.start(workflow([*undoable("before"), call()], "before call"))
    driver.run(until=["pay"])
    driver.fail("pay", "outcome_unknown")
    driver.run()
    assert driver.written == ["before"]
    driver.apply(resolve("call"))
    driver.run()
    assert driver.written == ["before", "undo_before"]


def test_a_child_that_is_not_waited_for_starts_once_and_outlives_its_parent(driver):
    driver.register("trip", trip())
    driver.start(workflow([call(wait=False), step("other")]))
    driver.report(driver.dispatch("call"))
    driver.fail("other")
    driver.retry()
    driver.run(until=["flight"])
    [child] = driver.state.executions
    assert driver.result("call") == {"execution_id": child, "status": "started", "value": None}
    driver.run()
    assert (driver.root.status, driver.written) == ("completed", ["other", "flight", "hotel", "pay", "close"])


def test_an_abandoned_child_is_neither_awaited_nor_compensated(driver):
    driver.register("trip", trip())
    driver.start(workflow([*undoable("before"), call(on_cancel="abandon")], "before call"))
    driver.run(until=["pay"])
    driver.apply(c.Cancel(ROOT, ""))
    driver.run(until=["pay"])
    assert (driver.written[3:], driver.root.status) == (["undo_before"], "cancelled")


async def test_a_deadline_does_not_change_the_time_limit_of_a_task():
    async with v2() as node:
        await node.run(workflow([step("one", "number", value=1)], deadline="1h"))
        assert [task.deadline_s for task in node.workers.seen] == [None]
