"""The `cleanup` field of an execution, and the views of handler steps and race losers."""

import json

from node.api.responses.render import execution_json
from node.coordinator.run import commands as c
from tests.support.rigs.saga_rig import ROOT, step, undoable, workflow
from tests.unit.coordinator.sagas.test_compensation import call, only_dead_letter, resolve, trip


def shown(driver, id=ROOT):
    return json.loads(execution_json(driver.view(id)))


def states(driver):
    cleanup = shown(driver)["cleanup"]
    return tuple(cleanup[name] for name in ("outcome", "compensation", "compensated", "remaining", "finally"))


def statuses(driver):
    return {each.id: each.status for each in driver.view().steps}


def test_an_execution_without_handlers_has_none_of_the_fields(driver):
    driver.start(workflow([step("pay")]))
    assert not shown(driver).keys() & {"cleanup", "restarted_as", "restarted_from"}
    assert not shown(driver)["steps"][0].keys() & {"phase", "compensates"}


def test_the_cleanup_shows_each_phase(driver):
    driver.start(trip())
    assert states(driver) == (None, "none", 0, 0, "pending")
    driver.run(until=["pay"])
    assert states(driver) == (None, "pending", 0, 2, "pending")
    driver.fail("pay")
    assert states(driver) == ("failed", "running", 0, 2, "pending")
    assert shown(driver)["cleanup"]["running"] == {"step": "hotel", "path": [], "child": None}
    driver.run(until=["close"])
    assert states(driver) == ("failed", "completed", 2, 0, "running")
    driver.run()
    assert states(driver) == ("failed", "completed", 2, 0, "completed")
    assert not shown(driver)["cleanup"]["can_retry"]
    assert {
        each.id: (each.phase, each.compensates, each.status) for each in driver.view().steps if each.phase
    } == {
        "undo_flight": ("compensation", "flight", "completed"),
        "undo_hotel": ("compensation", "hotel", "completed"),
        "close": ("finally", "", "completed"),
    }


def test_an_execution_that_fails_before_any_write_can_be_retried(driver):
    driver.start(trip())
    driver.fail("flight")
    driver.run()
    assert states(driver) == ("failed", "none", 0, 0, "completed")
    assert shown(driver)["cleanup"]["can_retry"]


def test_a_list_of_skipped_compensations_says_that_it_is_cut_off(driver, monkeypatch):
    driver.start(trip())
    driver.run(until=["pay"])
    driver.apply(c.Terminate(ROOT, "ann", "", ""))
    for limit, is_truncated in ((2, False), (1, True)):
        monkeypatch.setattr("node.coordinator.leader.reads.cleanup_views.CLEANUP_LISTED_MAX", limit)
        cleanup = shown(driver)["cleanup"]
        assert (len(cleanup["skipped"]), cleanup["truncated"]) == (limit, is_truncated)


def test_a_failed_compensation_is_listed_before_and_after_its_purge(driver):
    driver.start(trip())
    driver.run(until=["pay"])
    driver.fail("pay")
    driver.fail("undo_hotel", "closed")
    [failure] = shown(driver)["cleanup"]["failures"]
    assert (failure["step"], failure["error"]["code"], failure["dead_letter"]) == ("hotel", "closed", "dl-1")
    assert states(driver) == ("failed", "failed", 0, 2, "pending")
    driver.apply(c.PurgeDeadLettersCommand([only_dead_letter(driver)]))
    driver.run(until=["close"])
    driver.fail("close")
    assert states(driver) == ("failed", "failed", 1, 0, "failed")
    failures = shown(driver)["cleanup"]["failures"]
    assert [(each["step"], each["dead_letter"]) for each in failures] == [("close", "dl-2"), ("hotel", None)]


def test_a_blocked_cleanup_lists_its_writes_until_they_are_resolved(driver):
    driver.start(trip())
    driver.run(until=["hotel"])
    driver.fail("hotel", "outcome_unknown")
    assert states(driver)[1] == "blocked"
    assert shown(driver)["cleanup"]["in_doubt"] == [{"step": "hotel", "path": []}]
    driver.apply(resolve("hotel"))
    assert (shown(driver)["cleanup"]["in_doubt"], statuses(driver)["hotel"]) == ([], "failed")


def test_a_termination_lists_what_it_skipped(driver):
    driver.start(trip())
    driver.run(until=["pay"])
    driver.apply(c.Terminate(ROOT, "ann", "", ""))
    assert states(driver) == (None, "skipped", 0, 2, "skipped")
    assert [each["step"] for each in shown(driver)["cleanup"]["skipped"]] == ["hotel", "flight"]


def test_the_losers_of_a_race_never_look_pending(driver):
    nodes = [
        *undoable("hold"),
        step("slow", "wait_signal", name="slow"),
        step("after"),
        step("fast", "wait_signal", name="fast"),
        step("first", "race"),
        step("ship"),
    ]
    driver.start(workflow(nodes, "hold slow after first ship", "fast first"))
    driver.run()
    driver.signal("fast")
    driver.run(until=["ship"])
    losers = {"hold": "completed", "undo_hold": "completed", "slow": "cancelled", "after": "skipped"}
    assert losers.items() <= statuses(driver).items()
    driver.fail("ship")
    driver.retry()
    assert losers.items() <= statuses(driver).items()
    assert states(driver) == (None, "completed", 1, 0, "none")


def test_the_ancestors_of_a_failed_child_show_its_abandoned_compensation_once(driver):
    driver.register("trip", trip())
    driver.register("middle", workflow([call()]))
    driver.start(workflow([step("go", "sub_workflow", workflow_id="middle")]))
    driver.run(until=["pay"])
    driver.fail("pay")
    driver.fail("undo_hotel")
    driver.apply(c.PurgeDeadLettersCommand([only_dead_letter(driver)]))
    for _ in range(2):
        driver.run()
        cleanup = shown(driver)["cleanup"]
        assert (driver.root.status, cleanup["compensation"]) == ("failed", "failed")
        assert [(each["step"], each["error"]["code"]) for each in cleanup["failures"]] == [
            ("go", "compensation_failed")
        ]
        assert "its writes were compensated" not in driver.root.error.message
        driver.retry()
