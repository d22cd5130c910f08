"""Tests the conversion of real journals to rows. Every second is counted in exactly one time category."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from node.coordinator.run import commands as c
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.state.executions.execution import WAITS_MAX, encode_execution
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.state import Limits
from node.features.analytics.row_builders.rows import add_rows
from node.features.analytics.row_builders.timeline import PlanLookup
from node.features.analytics.schema import RowBatch
from node.language.messages import Concurrency, RateLimit, StepPolicy, Usage
from tests.property.coordinator.test_operation_invariants import OperatorDriver
from tests.property.coordinator.test_state_machine import plans
from tests.seeds import examples
from tests.unit.coordinator.plans import Machine, Seg, chain, done, failed, make_plan, retrying, spawns, waits

KINDS = ("queued_s", "limited_s", "waited_s", "ran_s", "retried_s")


def machine_of(plan, level=LEVEL):
    machine = Machine(plan)
    machine.do(c.MemberUp("n1", "a:1", "a:2", "voter", "1", 1, None, {}, level), c.RaiseLevel(level))
    return machine


def ran(plan, segment, seconds=1):
    steps = plan.segments[segment].steps
    timings = {step: (at * seconds * 10**6, seconds * 10**6) for at, step in enumerate(steps)}
    return replace(done(plan, segment), timings=timings, usage=Usage(len(steps) * seconds * 10**6, 7))


def fails(step, seconds=1):
    return replace(failed(step), usage=Usage(seconds * 10**6, 3))


def fire(machine, x, segment, after, path=()):
    machine.do(c.TimerFired(x.id, segment, path, machine.attempt(x, segment, path).number), after=after)


def rows_of(x, plan):
    assert x.status, "it has ended"
    rows = RowBatch()
    add_rows(rows, x, PlanLookup(plan))
    return rows


def kinds(row):
    return {name.removesuffix("_s"): getattr(row, name) for name in KINDS if getattr(row, name)}


def waited(rows):
    return [(each.step, each.waited_for, each.duration_s) for each in rows.waits]


def test_each_step_of_a_task_has_a_row_with_the_node_and_the_last_has_the_wait_and_usage():
    plan = make_plan([Seg(steps=2, policy=StepPolicy(queue="gpu"))])
    machine = machine_of(plan)
    x = machine.start(plan, tags={"shop": "a"})
    machine.do(c.Completed(x.id, 0, (), 1, ran(plan, 0), None, "n7"), after=5)
    rows = rows_of(x, plan)
    assert [(r.seq, r.step, kinds(r), r.cpu_us, r.node, r.queue, r.ended_at) for r in rows.steps] == [
        (1, "s0", {"ran": 1}, 0, "n7", "gpu", 1004 * 10**6),
        (2, "s1", {"queued": 3, "ran": 1}, 7, "n7", "gpu", 1005 * 10**6),
    ]
    [whole] = rows.executions
    assert (whole.duration_s, kinds(whole), whole.path) == (5, {"queued": 3, "ran": 2}, ["s0", "s1"])
    assert (whole.tags, whole.cpu_us, whole.attempts, whole.status) == ({"shop": "a"}, 7, 2, "completed")


def test_only_the_parallel_step_on_the_critical_path_counts():
    plan = make_plan([Seg(), Seg(after=[0]), Seg(after=[0]), Seg(after=[1, 2])])
    machine = machine_of(plan)
    x = machine.start(plan)
    machine.report(x, 0, ran(plan, 0), after=1)
    machine.report(x, 2, ran(plan, 2, 3), after=3)
    machine.report(x, 1, ran(plan, 1, 4), after=2)
    machine.report(x, 3, ran(plan, 3), after=1)
    rows = rows_of(x, plan)
    assert [row.step for row in rows.steps if row.critical] == ["s0", "s1", "s3"]
    assert kinds(rows.executions[0]) == {"queued": 1, "ran": 6}


def test_a_failed_attempt_and_its_backoff_are_retry_time_and_the_path_has_the_step_once():
    plan = chain(1, policy=retrying(2, initial_interval_s=4.0))
    machine = machine_of(plan)
    x = machine.start(plan)
    machine.report(x, 0, fails("s0"), after=2)
    fire(machine, x, 0, after=4)
    machine.report(x, 0, ran(plan, 0), after=1)
    rows = rows_of(x, plan)
    assert [(row.attempt, row.status, row.error_code, kinds(row)) for row in rows.steps] == [
        (1, "retried", "step_failed", {"queued": 1, "ran": 1, "retried": 4}),
        (2, "completed", None, {"ran": 1}),
    ]
    [whole] = rows.executions
    assert (kinds(whole), whole.path_counts, whole.cpu_us) == ({"ran": 1, "retried": 6}, [1], 10)
    assert waited(rows) == [("s0", "backoff", 4)]


def test_a_task_that_was_lost_names_the_node_that_had_it():
    plan = chain(1)
    machine = machine_of(plan)
    x = machine.start(plan)
    machine.do(c.Lost(x.id, 0, (), 1, "worker_lost", "gone", False, None, "n2"), after=3)
    machine.do(c.Completed(x.id, 0, (), 2, ran(plan, 0), None, "n3"), after=1)
    rows = rows_of(x, plan)
    assert [(row.node, row.status) for row in rows.steps] == [("n2", "retried"), ("n3", "completed")]
    assert kinds(rows.executions[0]) == {"ran": 1, "retried": 3}


@pytest.mark.parametrize(
    ("level", "expected"), [(LEVEL, {"queued": 2, "limited": 6, "ran": 1}), (1, {"queued": 8, "ran": 1})]
)
def test_slot_waits_are_distinguished_from_worker_waits_except_at_level_1(level, expected):
    plan = chain(1, level=2, policy=StepPolicy(concurrency=Concurrency(1)))
    machine = machine_of(plan, level)
    first, second = machine.start(plan, "a"), machine.start(plan, "b")
    machine.report(first, 0, ran(plan, 0), after=6)
    machine.report(second, 0, ran(plan, 0), after=3)
    rows = rows_of(second, plan)
    assert kinds(rows.executions[0]) == expected
    assert waited(rows) == ([("s0", "slot", 6)] if level == LEVEL else [])
    assert any(entry.waits for entry in second.journal) == (level == LEVEL)


def test_step_rate_limits_and_workflow_concurrency_limits_count_as_limited_time():
    plan = replace(chain(1, level=2, policy=StepPolicy(rate=RateLimit(0.1))), concurrency=Concurrency(1))
    machine = machine_of(plan)
    first, second = machine.start(plan, "a"), machine.start(plan, "b")
    machine.report(first, 0, ran(plan, 0), after=4)
    fire(machine, second, 0, after=6)
    machine.report(second, 0, ran(plan, 0), after=1)
    rows = rows_of(second, plan)
    assert waited(rows) == [("s0", "rate", 6), (None, "gate", 4)]
    assert kinds(rows.executions[0]) == {"limited": 10, "ran": 1}


@pytest.mark.parametrize(
    ("level", "expected"),
    [(LEVEL, {"queued": 3, "waited": 60, "ran": 1}), (1, {"queued": 1, "waited": 62, "ran": 1})],
)
def test_a_signal_is_waited_for_until_it_comes(level, expected):
    plan = chain(1, effect="wait")
    machine = machine_of(plan, level)
    x = machine.start(plan)
    machine.report(x, 0, waits(plan, 0, "signal", name="paid"), after=1)
    machine.do(c.Signal(x.id, "paid", b"\x01", None), after=60)
    machine.report(x, 0, ran(plan, 0), after=3)
    rows = rows_of(x, plan)
    assert kinds(rows.executions[0]) == expected
    assert [(each.waited_for, each.name) for each in rows.waits] == [("signal", "paid")]


def test_any_number_of_pauses_add_up_as_external_waits_in_a_bounded_record():
    plan = chain(1)
    machine = machine_of(plan)
    x = machine.start(plan)
    for turn in range(40):
        held = machine.do(c.Pause(x.id, "ann", "", f"p{turn}"), after=1).held
        machine.do(*[c.AttemptWithheld(*each) for each in held])
        machine.do(c.Resume(x.id, "ann", "", f"r{turn}"), after=10)
    machine.report(x, 0, ran(plan, 0), after=1)
    rows = rows_of(x, plan)
    assert kinds(rows.executions[0]) == {"queued": 40, "waited": 400, "ran": 1}
    assert len(rows.waits) == WAITS_MAX


def test_time_as_a_dead_letter_and_time_until_a_retry_count_as_retry_time():
    plan = chain(1, policy=StepPolicy(on_exhausted="dead_letter"))
    machine = machine_of(plan)
    x = machine.start(plan)
    machine.report(x, 0, fails("s0"), after=1)
    machine.do(c.PurgeDeadLettersCommand([machine.attempt(x, 0).dead]), after=100)
    once = rows_of(x, plan)
    assert (once.executions[0].status, once.executions[0].error_step) == ("failed", "s0")
    machine.do(c.Revive(x.id, encode_execution(machine.finished.pop(x.id)), "ann", "", "k"), after=50)
    x = machine.state.executions[x.id]
    machine.report(x, 0, ran(plan, 0), after=1)
    rows = rows_of(x, plan)
    assert waited(rows) == [("s0", "dead_letter", 100), (None, "retry", 50)]
    assert (rows.executions[0].retries, kinds(rows.executions[0])) == (1, {"ran": 1, "retried": 151})


LOOP = make_plan([Seg(body=1), Seg(scope=1), Seg(after=[0])], level=2)


def test_a_loop_is_collapsed_in_the_path_and_has_the_time_of_its_critical_items():
    machine = machine_of(LOOP)
    x = machine.start(LOOP)
    machine.report(x, 0, spawns(LOOP, 0, [b"\x01"] * 3, at_once=2), after=1)
    machine.report(x, 1, ran(LOOP, 1, 2), path=(1,), after=2)
    machine.report(x, 1, ran(LOOP, 1, 3), path=(0,), after=1)
    machine.report(x, 1, ran(LOOP, 1, 4), path=(2,), after=3)
    machine.report(x, 0, ran(LOOP, 0), after=1)
    machine.report(x, 2, ran(LOOP, 2), after=1)
    rows = rows_of(x, LOOP)
    [whole] = rows.executions
    assert (whole.path, whole.path_counts) == (["s0", "s1", "s2"], [1, 3, 1])
    assert [(row.step, row.loop_path) for row in rows.steps if not row.critical] == [("s1", (0,))]
    assert (rows.steps[0].items, kinds(rows.steps[0])) == (3, {"queued": 1, "ran": 1})
    assert kinds(whole) == {"queued": 1, "ran": 8}


def test_a_summarized_loop_counts_as_run_time_and_has_the_usage_of_its_items():
    machine = machine_of(LOOP)
    machine.do(c.Configure(Limits(journal_max=40)))
    x = machine.start(LOOP)
    machine.report(x, 0, spawns(LOOP, 0, [b"\x01"] * 50, at_once=1), after=1)
    for item in range(50):
        machine.report(x, 1, ran(LOOP, 1), path=(item,), after=2)
    machine.report(x, 0, ran(LOOP, 0), after=1)
    machine.report(x, 2, ran(LOOP, 2), after=1)
    rows = rows_of(x, LOOP)
    assert [(row.step, row.items) for row in rows.steps] == [("s0", 50), ("s2", None)]
    assert (kinds(rows.executions[0]), rows.executions[0].cpu_us) == ({"queued": 1, "ran": 102}, 52 * 7)


def test_an_execution_terminated_in_a_nested_loop_counts_its_time_once():
    plan = make_plan([Seg(body=1), Seg(scope=1, body=2), Seg(scope=2)])
    machine = machine_of(plan)
    x = machine.start(plan)
    machine.report(x, 0, spawns(plan, 0, [b"\x01"]), after=1)
    machine.report(x, 1, spawns(plan, 1, [b"\x01"]), path=(0,), after=2)
    machine.do(c.Terminate(x.id, "ann", "", "k"), after=4)
    assert [(row.status, row.queued_s) for row in rows_of(x, plan).steps] == [
        ("stopped", s) for s in (1, 2, 4)
    ]


class Slow(OperatorDriver):
    """A driver that advances the clock before each action."""

    def act(self):
        self.machine.now += self.byte(4) * 0.25
        super().act()


@given(plans(), st.binary(min_size=40, max_size=400))
@settings(max_examples=examples(120), deadline=None)
def test_whatever_happens_the_five_kinds_of_time_add_up_to_the_duration(plan, script):
    driver = Slow(plan, script)
    driver.play()
    for x in driver.machine.finished.values():
        rows = rows_of(x, plan)
        [whole] = rows.executions
        assert sum(kinds(whole).values()) == pytest.approx(whole.duration_s, abs=1e-4)
        assert all(seconds >= 0 for row in (whole, *rows.steps) for seconds in kinds(row).values())
        assert [row.seq for row in rows.steps] == list(range(1, whole.attempts + 1))
        assert all(whole.accepted_at <= row.ready_at <= row.ended_at <= whole.ended_at for row in rows.steps)
        assert all(whole.accepted_at <= row.began_at <= row.ended_at <= whole.ended_at for row in rows.waits)


def test_a_fork_created_just_as_its_origin_ends_has_no_rows_for_inherited_steps():
    plan = chain(2, level=2)
    machine = machine_of(plan)
    origin = machine.start(plan)
    program = machine.state.definitions[plan.hash].program
    machine.report(origin, 0, ran(plan, 0), after=1)
    machine.report(origin, 1, ran(plan, 1), after=0)
    made = build_fork(origin, program, "s1", id="fork", inputs=None, results={})
    assert not isinstance(made, str), made
    fork = c.Fork(made.id, encode_execution(made), "s1", made.tenant, "", "", None)
    x = machine.do(fork, after=0).answers[0].execution
    machine.report(x, 1, ran(plan, 1), after=1)
    assert [row.step for row in rows_of(x, plan).steps] == ["s1"]
