"""Business keys, delayed starts, debouncing and batching in the state machine."""

import pytest

from node.coordinator.run import commands as c
from node.coordinator.run.lifecycle.business_keys import StartOptions, business_key_of
from node.coordinator.state.executions.execution import encode_execution
from node.coordinator.state.executions.start_options import KeyedSignal
from node.schema.feature_levels import LEVEL_0_23, LEVEL_0_24
from tests.support.rigs.saga_rig import step, undoable, value, workflow

A, B, C = (f"{number:026}" for number in (1, 2, 3))
ORDER = workflow(
    [*undoable("reserve"), step("paid", "wait_signal", name="paid"), step("close")],
    "reserve paid",
    key="inputs.order",
    **{"finally": "close"},
)


def start(driver, id, order=1, definition=ORDER, inputs=None, **options):
    return driver.start(
        definition, {"order": order, **(inputs or {})}, id=id, options=StartOptions(**options)
    )


def statuses(driver):
    return [driver.view(id).status for id in driver.executions]


def test_a_key_in_use_is_rejected_by_default_and_other_keys_are_not(driver):
    start(driver, A)
    assert (start(driver, B).code, start(driver, C, order=2).id) == ("key_in_use", C)


def test_use_existing_returns_the_holder(driver):
    start(driver, A)
    response = start(driver, B, on_conflict="use_existing")
    assert (response.id, response.deduplicated, list(driver.executions)) == (A, True, [A])


def test_replace_waits_for_the_compensation_and_the_finally_steps_of_the_holder(driver):
    start(driver, A)
    driver.run()
    start(driver, B, on_conflict="queue")
    start(driver, C, on_conflict="replace")
    driver.run()
    assert driver.written == ["reserve", "undo_reserve", "close", "reserve"]
    assert statuses(driver) == ["cancelled", "cancelled", "waiting"]


def test_queued_executions_get_the_key_in_order_and_their_deadline_starts_then(driver):
    definition = ORDER | {"policy": ORDER["policy"] | {"deadline": "1h"}}
    for id in (A, B, C):
        start(driver, id, definition=definition, on_conflict="queue")
    driver.run()
    driver.wait(3600)
    driver.run()
    assert statuses(driver) == ["failed", "waiting", "queued"]


def test_a_retry_needs_its_key_again(driver):
    start(driver, A)
    driver.fail("reserve")
    driver.run()
    start(driver, B)
    assert (
        driver.apply(c.Revive(A, encode_execution(driver.executions[A]), "ann", "", "")).code == "key_in_use"
    )


def paid(driver, amount, definition=ORDER, **fields):
    plan = driver.define(definition).plan
    program = driver.state.definitions[plan].program
    readers = {plan: [program.segment_of(program.plan.step_ids.index("paid"))]}
    return KeyedSignal("paid", value(amount), readers=readers, **fields)


def test_a_signal_starts_an_execution_which_then_receives_the_next_one(driver):
    assert start(driver, A, signal=paid(driver, 1, starts=False)).code == "not_waiting"
    assert [start(driver, id, signal=paid(driver, n)).id for n, id in enumerate((A, B))] == [A, A]
    driver.run()
    assert (driver.result("paid", A)["payload"], list(driver.executions)) == (0, [A])


def test_a_signal_that_the_holder_can_no_longer_read_queues_a_new_execution_once(driver):
    start(driver, A, signal=paid(driver, 1, key="first"))
    driver.run(until=["close"])
    assert start(driver, B, signal=paid(driver, 2, key="second")).id == B
    assert statuses(driver)[1] == "queued"
    driver.run()
    assert driver.result("paid", B)["payload"] == 2
    again = start(driver, C, signal=paid(driver, 1, key="first"))
    assert (again.id, again.deduplicated, statuses(driver)) == (A, True, ["completed"] * 2)


def test_a_signal_that_was_encrypted_for_another_execution_is_refused(driver):
    start(driver, A)
    assert start(driver, B, signal=paid(driver, 1, row=b"other")).code == "receiver_changed"


def test_a_delayed_start_holds_its_key(driver):
    start(driver, A, start_at=driver.now + 60)
    driver.wait(59)
    assert (driver.ready(), start(driver, B).code) == ([], "key_in_use")
    driver.wait(1)
    assert [id for id, _ in driver.ready()] == ["reserve"]


def test_a_restart_keeps_the_key_ahead_of_a_queued_execution(driver):
    definition = workflow(
        [step("go", "wait_signal", name="go"), step("again", "restart")], "go again", key="1"
    )
    start(driver, A, definition=definition)
    start(driver, B, definition=definition, on_conflict="queue")
    driver.signal("go", id=A)
    driver.run()
    assert statuses(driver) == ["completed", "queued", "waiting"]


def test_a_child_cannot_take_a_key_that_is_in_use(driver):
    driver.register("order", ORDER)
    calls = [step(id, "sub_workflow", workflow_id="order", inputs={"order": 1}) for id in ("one", "two")]
    driver.start(workflow(calls))
    driver.run()
    assert (driver.root.error.code, driver.root.error.node) == ("key_in_use", "two")


def debounced(**policy):
    return workflow(
        [step("sync", send="{{ inputs.n }}")], debounce={"wait": "5s", "max_wait": "12s"}, **policy
    )


@pytest.mark.parametrize("policy", [{"key": "inputs.order"}, {}])
def test_debounce_uses_the_last_inputs_and_waits_at_most_max_wait(driver, policy):
    ids = []
    for n in range(5):
        ids.append(start(driver, f"{n:026}", definition=debounced(**policy), inputs={"n": n}).id[-1])
        driver.wait(4)
        driver.run()
    driver.wait(1)
    driver.run()
    assert (ids, driver.effects) == (["0", "0", "0", "3", "3"], [("sync", 2), ("sync", 4)])


@pytest.mark.parametrize(
    ("rule", "status"), [("", "completed"), ("reject", "failed"), ("use_existing", "cancelled")]
)
def test_the_conflict_rule_applies_when_the_window_closes(driver, rule, status):
    for id in (A, B):
        start(driver, id, definition=debounced(key="inputs.order"), inputs={"n": 1}, on_conflict=rule)
        driver.wait(5)
    driver.run()
    assert statuses(driver) == ["completed", status]


def test_a_batch_closes_by_size_or_time_and_counts_a_start_that_is_forwarded_twice_once(driver):
    nodes = [step("load", send="{{ map(inputs.batch, each => each.n) }}")]
    definition = workflow(nodes, key="inputs.order", batch={"size": 3, "wait": "10s"})
    for n in (0, 1, 1, 2, 3):
        start(driver, f"{n:026}", definition=definition, inputs={"n": n})
    driver.run()
    assert driver.effects == [("load", [0, 1, 2])]
    driver.wait(10)
    driver.run()
    assert driver.effects[1:] == [("load", [3])]


def test_an_execution_that_was_rejected_when_its_window_closed_can_be_retried(driver):
    definition = debounced(key="inputs.order")
    for id in (A, B):
        start(driver, id, definition=definition, inputs={"n": id}, on_conflict="reject")
        driver.wait(5)
    driver.run()
    driver.apply(c.Revive(B, encode_execution(driver.executions[B]), "ann", "", ""))
    driver.run()
    assert driver.effects == [("sync", A), ("sync", B)]


def test_a_child_needs_a_valid_key(driver):
    driver.register("order", ORDER)
    driver.start(workflow([step("one", "sub_workflow", workflow_id="order", inputs={"order": ""})]))
    driver.run()
    assert driver.root.error.code == "inputs_invalid"


@pytest.mark.parametrize(("level", "zone"), [(LEVEL_0_23, "[Europe/Berlin]"), (LEVEL_0_24, "")])
def test_a_key_omits_the_zone_name_of_a_time_from_feature_level_21(driver, level, zone):
    driver.state.level, time = level, "2027-03-26T09:00:00+01:00"
    start(driver, A, order=f"{time}[Europe/Berlin]")
    assert business_key_of(driver.executions[A])[2] == time + zone
