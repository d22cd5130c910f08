"""Races, the cancellation of a part of an execution, and restarts in the state machine."""

import pytest

from node.coordinator.run import commands as c
from tests.support.rigs.saga_rig import ROOT, step, undoable, workflow

RACE = step("first", "race")


def signal(name):
    return step(name, "wait_signal", name=name)


def statuses(driver):
    return {each.id: each.status for each in driver.view().steps}


def test_the_first_signal_wins_and_the_shared_upstream_write_stays(driver):
    nodes = [*undoable("reserve"), signal("paid"), signal("withdrawn"), RACE, step("ship")]
    driver.start(workflow(nodes, "reserve paid first", "reserve withdrawn first", "paid ship"))
    driver.run()
    driver.signal("withdrawn", "changed my mind")
    driver.run()
    assert driver.result("first")["winner"] == "withdrawn"
    assert driver.result("first")["value"]["payload"] == "changed my mind"
    assert (driver.root.status, driver.written) == ("completed", ["reserve"])
    assert (statuses(driver)["paid"], statuses(driver)["ship"]) == ("cancelled", "skipped")


def losing_branch():
    nodes = [*undoable("hold"), *undoable("book"), step("confirm"), signal("stop"), RACE, step("next")]
    return workflow(nodes, "hold book confirm first next", "stop first")


def test_the_winner_continues_while_a_losing_write_finishes_and_is_compensated(driver):
    driver.start(losing_branch())
    driver.run(until=["book"])
    running = driver.dispatch("book")
    driver.signal("stop")
    driver.run()
    assert (driver.written, driver.root.status) == (["hold", "next"], "")
    driver.report(running)
    driver.run()
    assert (driver.written[2:], driver.root.status) == (["book", "undo_book", "undo_hold"], "completed")


def test_a_failure_does_not_interrupt_the_compensation_of_a_loser(driver):
    driver.start(losing_branch())
    driver.run(until=["confirm"])
    driver.signal("stop")
    driver.run(until=["confirm", "next", "undo_book"])
    running = driver.dispatch("undo_book")
    driver.fail("next")
    driver.report(running)
    driver.run()
    assert (driver.written[2:], driver.root.status) == (["undo_book", "undo_hold"], "failed")


def test_a_retry_keeps_the_winner_and_does_not_run_the_losers(driver):
    driver.start(workflow([step("slow"), step("fast"), RACE, step("other")], "slow first", "fast first"))
    running = driver.dispatch("slow")
    driver.report(driver.dispatch("fast"))
    driver.report(running)
    driver.fail("other")
    driver.retry()
    driver.run()
    assert driver.result("first") == {"winner": "fast", "value": "fast result"}
    assert driver.written == ["fast", "slow", "other"]


def test_a_losing_loop_and_child_are_stopped_and_compensated(driver):
    driver.register("child", workflow([*undoable("inner"), signal("never")], "inner never"))
    nodes = [
        step("each", "for_each", items=[1, 2, 3], max_concurrency=2),
        *undoable("book"),
        step("call", "sub_workflow", workflow_id="child"),
        step("late", "delay", duration="1h"),
        RACE,
    ]
    driver.start(workflow(nodes, "each:item book call", "each:done first", "late first"))
    driver.run()
    driver.wait(3600)
    driver.run()
    assert driver.written[4:] == ["undo_inner", "undo_inner", "undo_book", "undo_book"]
    assert [x.status for x in driver.executions.values()] == ["completed", "cancelled", "cancelled"]


def test_a_running_write_in_a_nested_losing_loop_is_compensated(driver):
    loops = [step(id, "for_each", items=[1]) for id in ("outer", "inner")]
    nodes = [*loops, *undoable("book"), signal("stop"), RACE]
    driver.start(workflow(nodes, "outer:item inner:item book", "outer:done first", "stop first"))
    driver.run(until=["book"])
    book = driver.dispatch("book")
    driver.signal("stop")
    driver.run()
    driver.report(book)
    driver.run()
    assert (driver.root.status, driver.written) == ("completed", ["book", "undo_book"])


def test_a_loser_is_compensated_once_a_retry_has_ended_the_doubt_that_blocked_it(driver):
    loop = step("loop", "for_each", {"retry": {"max_attempts": 2}}, items=[1])
    nodes = [*undoable("hold"), signal("late"), signal("stop"), RACE, loop, step("pay"), signal("end")]
    driver.start(workflow(nodes, "hold late first end", "stop first", "loop:item pay"))
    driver.run(until=["pay"])
    driver.report(driver.dispatch("pay"), "outcome_unknown", retryable=True)
    driver.signal("stop")
    driver.run()
    assert driver.view().cleanup.compensation == "blocked"
    driver.wait(60)
    driver.run()
    assert (sorted(driver.written), driver.root.status) == (["hold", "pay", "undo_hold"], "")


def test_a_step_that_also_leads_elsewhere_is_not_cancelled(driver):
    nodes = [step("shared"), step("loser"), step("audit"), step("fast"), RACE]
    driver.start(workflow(nodes, "shared loser first", "shared audit", "fast first"))
    driver.run(until=["shared"])
    driver.run()
    assert (driver.written, driver.root.status) == (["fast", "shared", "audit"], "completed")


def test_a_signal_that_a_loser_has_received_goes_to_the_next_round(driver):
    nodes = [
        step("rounds", "while_loop", condition="index < 2"),
        step("begin", "number", value=0),
        signal("paid"),
        step("tick", "delay", duration="1m"),
        RACE,
        step("note", send="{{ input.winner }}"),
    ]
    driver.start(workflow(nodes, "rounds:body begin paid first note", "begin tick first"))
    driver.run()
    driver.wait(60)
    driver.signal("paid")
    driver.report(driver.dispatch("tick"))
    driver.run()
    assert (driver.effects, driver.root.status) == ([("note", "tick"), ("note", "paid")], "completed")


# ---- restarts


def counting(*more):
    nodes = [
        *undoable("work"),
        signal("go"),
        step("more", "condition", condition="inputs.n < 1"),
        step("again", "restart", inputs={"n": "{{ inputs.n + 1 }}"}),
        step("close"),
        *more,
    ]
    definition = workflow(nodes, "work go more:true again", **{"finally": "close"})
    return definition | {"inputs": {"n": {"type": "number", "default": 0}}}


def test_a_restart_has_new_inputs_and_keys_and_takes_over_unread_signals(driver):
    driver.start(counting())
    driver.signal("go", 1)
    driver.signal("go", 2)
    driver.run()
    successor = driver.root.saga.restarted_as
    assert (driver.result("go")["payload"], driver.result("go", successor)["payload"]) == (1, 2)
    assert (driver.written, len(set(driver.keys))) == (["work", "work", "close"], 3)
    assert [x.status for x in driver.executions.values()] == ["completed", "completed"]


def test_a_restart_discards_earlier_compensations(driver):
    driver.start(counting())
    driver.signal("go")
    driver.run()
    driver.apply(c.Cancel(driver.root.saga.restarted_as, ""))
    driver.run()
    assert driver.written == ["work", "work", "undo_work", "close"]


def test_a_restart_waits_for_a_running_write_and_for_its_doubt(driver):
    driver.start(counting(step("side")))
    running = driver.dispatch("side")
    driver.signal("go")
    driver.run()
    driver.report(running, "outcome_unknown")
    assert list(driver.state.executions) == [ROOT]
    driver.apply(c.ResolveWrite(ROOT, "side", (), None, "ann", "", ""))
    assert list(driver.state.executions) == [driver.root.saga.restarted_as]


def test_a_parent_gets_the_result_of_the_last_restart(driver):
    driver.register("counting", counting())
    driver.start(workflow([step("call", "sub_workflow", workflow_id="counting")]))
    for _ in range(2):
        driver.run()
        driver.signal("go", id=list(driver.state.executions)[-1])
    driver.run()
    assert driver.result("call")["execution_id"] == list(driver.executions)[2]


@pytest.mark.parametrize("rounds_before_retry", [1, 2])
def test_a_retry_follows_a_child_that_has_restarted_after_its_parent_failed(driver, rounds_before_retry):
    driver.register("counting", counting())
    call = step("call", "sub_workflow", workflow_id="counting", on_cancel="abandon")
    driver.start(workflow([call, step("other")]))
    driver.run(until=["other"])
    driver.fail("other")
    for round in (1, 2):
        driver.signal("go", id=list(driver.executions)[round])
        driver.run()
        if round == rounds_before_retry:
            driver.retry()
            driver.run()
    assert driver.result("call")["execution_id"] == list(driver.executions)[2]


def test_a_restart_that_reports_after_a_failure_happens_only_on_retry(driver):
    driver.start(workflow([step("again", "restart"), step("other")]))
    again = driver.dispatch("again")
    driver.fail("other")
    driver.report(again)
    assert (driver.root.status, len(driver.executions)) == ("failed", 1)
    driver.retry()
    driver.report(driver.dispatch("other"))
    driver.report(driver.dispatch("again"))
    assert (driver.root.status, len(driver.executions)) == ("completed", 2)
    driver.apply(c.Terminate(driver.root.saga.restarted_as, "ann", "", ""))


def test_invalid_inputs_fail_the_restart_step(driver):
    definition = workflow([*undoable("work"), step("again", "restart", inputs={"n": "x"})], "work again")
    driver.start(definition | {"inputs": {"n": {"type": "number"}}})
    driver.run()
    assert (driver.written, driver.root.error.node) == (["work", "undo_work"], "again")
