"""Migrations of executions with compensations, `finally` steps, races and deadlines."""

import os
import random

import pytest

from node.coordinator.leader.scheduling.ready_attempts import key_of
from node.coordinator.run import commands as c
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.state.executions.execution import encode_execution
from node.features.workflows.migrations import state as m
from node.features.workflows.migrations.version_diff import diff_plans
from tests.features.workflows.migrations.driver import found
from tests.support.rigs.saga_rig import ROOT, SagaDriver, step, undoable, value, workflow

GO, STOP = step("go", "wait_signal", name="go"), step("stop", "wait_signal", name="stop")
RACE, LAST = step("first", "race"), step("last")
EACH = step("each", "for_each", items=[1, 2], max_concurrency=1)


@pytest.fixture
def driver():
    return SagaDriver()


def begin_migration(driver, definition, id=ROOT):
    """Create a migration, and return the command that moves the execution."""
    x, name = driver.executions[id], f"mg-{len(m.MIGRATIONS.of(driver.state))}"
    driver.register(name, definition)
    target = driver.define(definition).plan
    fields = {"from_version": None, "executions": None, "by": "", "reason": "", "resend_unknown": True}
    row = m.Migration(id=name, workflow_id=name, to_version=1, wait_s=60.0, up_to=x.number, **fields)
    driver.apply(m.CreateMigration("default", row))
    diff = diff_plans(driver._plans[x.plan], driver._plans[target])
    return m.MoveExecutions("default", name, target, {x.plan: diff}, [m.MigrationItem(id, x.number)])


def migrate(driver, definition, id=ROOT):
    """Migrate an execution, and return the refusals and the side effects."""
    command = begin_migration(driver, definition, id)
    driver.apply(command)
    counts = m.total_counts(driver.state, ("default", command.id))
    assert counts.moved + counts.refused == 1
    driver.apply(m.EndMigration("default", command.id, command.id, ""))
    return found(counts.refusals + counts.effects)


def cancel(driver, id=ROOT):
    """Cancel an execution, and return the writes of its cleanup."""
    before = len(driver.written)
    driver.apply(c.Cancel(id, ""))
    driver.run()
    assert driver.executions[id].status == "cancelled"
    return driver.written[before:]


def test_compensations_survive_and_a_step_that_gains_undo_takes_its_place_among_them(driver):
    driver.start(workflow([*undoable("a"), step("b"), *undoable("c"), GO], "a b c go"))
    driver.run()
    nodes = [step("shift", "number", value=1), *undoable("a"), *undoable("b"), *undoable("c"), GO]
    assert migrate(driver, workflow(nodes, "a b c go")) == []
    driver.run()
    assert cancel(driver) == ["undo_c", "undo_b", "undo_a"]
    assert driver.effects[4] == ("undo_b", {"input": "a result", "result": "b result"})


def test_an_in_doubt_write_that_gains_undo_is_compensated(driver):
    driver.start(workflow([step("a", policy={"on_exhausted": "dead_letter"})]))
    driver.fail("a", "outcome_unknown")
    driver.apply(c.Pause(ROOT, "", "", ""))
    assert migrate(driver, workflow(undoable("a", undo_if_in_doubt=True))) == [("redriven", "a")]
    assert cancel(driver) == ["undo_a"]


def test_a_fork_does_not_register_the_writes_that_it_inherited(driver):
    driver.start(workflow([step("a"), step("b"), GO], "a b go"))
    driver.run()
    program = driver.state.definitions[driver.root.plan].program
    fork = build_fork(driver.root, program, "b", id="fork", inputs=None, results={})
    driver.apply(c.Fork("fork", encode_execution(fork), "b", "default", "", ""))
    driver.run()
    assert migrate(driver, workflow([*undoable("a"), *undoable("b"), GO], "a b go"), "fork") == []
    assert cancel(driver, "fork") == ["undo_b"]


def loop(*body, send="{{ item }}"):
    note = step("note", "number", value=1)
    undo = [step("undo_book", send=send)] if body[0].get("policy") else []
    return workflow([EACH, note, step("mid"), *body, *undo, GO], "each:item note mid book", "each:done go")


BOOK = step("book", policy={"undo": "undo_book"})


@pytest.mark.parametrize(
    ("old", "new", "findings", "undone"),
    [
        (loop(BOOK), loop(BOOK, send="{{ node.mid }}"), [], ["mid result"] * 2),
        (loop(BOOK), loop(BOOK, send="{{ node.note }}"), [("undo_values", "book")], [2, 1]),
        (loop(BOOK), loop(step("book")), [("undo_gone", "book")], [2, 1]),
        (
            loop(BOOK),
            workflow([EACH, step("x"), GO], "each:item x", "each:done go"),
            [("step_gone", "book")],
            [2, 1],
        ),
        (loop(step("book")), loop(BOOK), [("not_compensated", "book")], []),
    ],
)
def test_the_compensations_of_completed_items(driver, old, new, findings, undone):
    driver.start(old)
    driver.run()
    assert migrate(driver, new) == findings
    cancel(driver)
    assert [sent for id, sent in driver.effects if id == "undo_book"] == undone


def test_new_finally_steps_run_even_if_nothing_else_remains(driver):
    driver.start(workflow([step("a"), step("b")], "a b"))
    driver.apply(c.Pause(ROOT, "", "", ""))
    driver.run(until=["b"])
    assert migrate(driver, workflow([step("a"), LAST], **{"finally": "last"})) == []
    driver.apply(c.Resume(ROOT, "", "", ""))
    driver.run()
    assert (driver.written, driver.root.status) == (["a", "last"], "completed")


def test_a_cleanup_that_starts_while_the_migration_waits_is_not_migrated(driver):
    driver.start(workflow([*undoable("a"), step("b")], "a b"))
    driver.run(until=["b"])
    running = driver.dispatch("b")
    command = begin_migration(driver, workflow([*undoable("a"), step("b"), LAST], "a b last"))
    driver.apply(command)
    driver.report(running, "refused")
    driver.apply(command)
    assert found(m.total_counts(driver.state, ("default", command.id)).refusals) == [("ending", "")]
    driver.run()
    assert (driver.written, driver.root.status) == (["a", "undo_a"], "failed")


def racing(*more, paths=("hold book first go", "stop first")):
    return workflow([*undoable("hold"), *undoable("book"), STOP, RACE, GO, *more], *paths)


def lose_with_a_late_write(driver):
    driver.start(racing(step("ship"), paths=("hold book first go", "stop first", "book ship")))
    driver.run(until=["book"])
    running = driver.dispatch("book")
    driver.signal("stop")
    driver.run()
    return running


def test_a_decided_race_stays_decided(driver):
    running = lose_with_a_late_write(driver)
    paths = ("hold book first go last", "stop first", "book ship", "rival first")
    new = racing(step("ship"), step("rival"), LAST, paths=paths)
    assert migrate(driver, new) == [("compensating", "")]
    driver.report(running)
    assert migrate(driver, new) == [("compensating", "")]
    driver.run()
    assert migrate(driver, racing(paths=("hold book go", "stop first", "hold first"))) == [
        ("race_changed", "first")
    ]
    assert migrate(driver, new) == []
    driver.apply(c.Signal(ROOT, "go", value(1), migrations=1))
    driver.run()
    assert driver.written == ["hold", "book", "undo_book", "undo_hold", "last"]
    assert (driver.root.status, driver.result("first")["winner"]) == ("completed", "stop")


@pytest.mark.parametrize("winner", ["go", "stop"])
def test_a_waiting_step_becomes_an_input_of_a_race(driver, winner):
    driver.start(workflow([step("a"), GO, LAST], "a go last"))
    driver.run()
    assert (
        migrate(driver, workflow([step("a"), GO, STOP, RACE, LAST], "a go first last", "a stop first")) == []
    )
    driver.run()
    assert (
        migrate(
            driver,
            workflow([step("a"), step("z"), GO, STOP, RACE, LAST], "a go first last z", "a stop first"),
        )
        == []
    )
    driver.apply(c.Signal(ROOT, winner, value(1), migrations=2))
    driver.run()
    assert (driver.written, driver.result("first")["winner"]) == (["a", "last", "z"], winner)


def test_a_completed_step_cannot_win_a_new_race(driver):
    driver.start(workflow([step("a"), GO]))
    driver.run()
    assert migrate(driver, workflow([step("a"), GO, RACE], "a first", "go first")) == [
        ("race_changed", "first")
    ]


@pytest.mark.parametrize("old", [{}, {"deadline": "2m"}, {"deadline": "1h"}])
def test_the_new_deadline_counts_from_the_start(driver, old):
    driver.start(workflow([GO], **old))
    driver.run()
    driver.wait(100)
    assert migrate(driver, workflow([GO], deadline="1m")) == [("deadline_passed", "")]
    assert migrate(driver, workflow([GO], deadline="5m")) == []
    driver.wait(199)
    assert driver.root.status == ""
    driver.wait(1)
    assert driver.root.status == "failed"


def test_a_deadline_can_be_removed(driver):
    driver.start(workflow([GO], deadline="2m"))
    driver.run()
    assert migrate(driver, workflow([GO])) == []
    driver.wait(600)
    assert driver.root.status == ""


@pytest.mark.parametrize("policy", [{"key": "inputs.missing", "deadline": "1s"}, {}])
def test_an_execution_keeps_its_business_key_and_its_open_batch(driver, policy):
    nodes = [step("load", send="{{ inputs }}")]
    driver.start(workflow(nodes, key="inputs.order", batch={"size": 3, "wait": "10s"}), {"order": 1})
    driver.wait(5)
    assert not migrate(driver, workflow(nodes, **policy))
    driver.wait(5)
    driver.run()
    assert (driver.root.business_key, driver.effects) == (
        "1",
        [("load", {"order": 1, "batch": [{"order": 1}]})],
    )


@pytest.mark.parametrize("seed", range(200 if os.environ.get("THAIYYAL_SOAK") else 12))
def test_each_write_is_compensated_exactly_once_wherever_migrations_happen(driver, seed):
    rng = random.Random(seed)
    nodes = [*undoable("a"), *undoable("b"), *undoable("c"), *undoable("d"), EACH, *undoable("e"), RACE, GO]
    paths = ("a b first d go", "a each:item e", "each:done c first")
    driver.start(workflow(nodes, *paths))
    for count in range(rng.randrange(25)):
        ready = [id for id, _ in driver.ready()]
        if ready and rng.random() < 0.5:
            driver.dispatch(rng.choice(ready))
        elif driver.dispatched:
            driver.report(rng.choice(list(driver.dispatched)))
        if not driver.dispatched:
            driver.apply(c.Pause(ROOT, "", "", ""))
            for _, each in driver.ready():
                driver.apply(c.AttemptWithheld(*key_of(each)))
            shifts = [step(f"A{at}", "number", value=1) for at in range(count + 1)]
            assert migrate(driver, workflow([*shifts, *nodes], *paths)) in ([], [("compensating", "")])
            driver.apply(c.Resume(ROOT, "", "", ""))
    while driver.dispatched:
        driver.report(next(iter(driver.dispatched)))
    cancel(driver)
    writes = [id for id in driver.written if not id.startswith("undo_")]
    assert sorted(driver.written) == sorted([*writes, *[f"undo_{id}" for id in writes]])
    assert all(writes.count(id) <= 1 + (id == "e") for id in writes)
