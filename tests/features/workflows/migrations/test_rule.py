"""Tests how a migration treats each kind of step, and which migrations are rejected."""

from __future__ import annotations

from itertools import pairwise

import pytest

from node.coordinator.run import commands as c
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import Stage, encode_execution
from node.features.analytics.row_builders.rows import add_rows
from node.features.analytics.row_builders.timeline import PlanLookup
from node.features.analytics.schema import RowBatch
from tests.features.workflows.migrations.driver import (
    DEAD_LETTER,
    OWN_SEGMENT,
    TENANT,
    MigrationDriver,
    delay,
    found,
    signal,
    value,
    write,
)
from tests.support.rigs.classified_data import flow, step

LOOP = step("each", "for_each", items=[1, 2, 3], max_concurrency=1)
ON_42 = {"labels": {"code": "42"}}


@pytest.fixture
def play(http):
    return MigrationDriver(http)


async def begun(play, *versions, **inputs):
    play.register(*versions)
    play.start(**inputs)
    await play.rest()


def chain(*steps, **more):
    ids = [each["id"] for each in steps]
    return flow(*steps, edges=" ".join(f"{a}>{b}" for a, b in pairwise(ids)), **more)


def shifted(workflow):
    """Return the workflow with all its steps and segments renumbered."""
    return {**workflow, "nodes": [value("A"), *workflow["nodes"]]}


async def lose_the_write(play, sink):
    while not sink.attempts:
        await play.step()
    sent = play.reports.pop()
    play.do(c.Lost(sent.id, sent.segment, sent.path, sent.attempt, "worker_lost", "gone", False))
    return sent


def keys(sink):
    return [attempt.key for attempt in sink.attempts]


COUNT = step("n", "counter", counter_op="increment")
GO = signal("go")
REFUSED = [
    ("step_before", "go", chain(value("a"), GO), chain(value("a"), value("new"), GO)),
    ("step_before", "a", chain(value("a"), GO), chain(value("new"), value("a"), GO)),
    ("step_gone", "a", chain(value("a"), GO), chain(GO)),
    ("step_gone", "go", chain(value("a"), GO), chain(value("a"))),
    (
        "step_gone",
        "a",
        flow(LOOP, value("a"), GO, edges="each.item>a each>go"),
        flow(LOOP, value("b"), GO, value("a"), edges="each.item>b each>go go>a"),
    ),
    ("type_changed", "go", chain(GO), chain(delay("go"))),
    ("language", "", chain(delay("d")), chain(delay("d"), language=1)),
    ("not_reached", "go", chain(value("a"), GO), flow(value("a"), GO, edges="a.error>go")),
    (
        "loop_changed",
        "each",
        flow(LOOP, GO, value("a"), edges="each.item>go go>a"),
        flow(LOOP, GO, value("a", "2"), edges="each.item>go go>a"),
    ),
    ("failure_unhandled", "f", flow(step("f", "fail"), GO, edges="f.error>go"), flow(step("f", "fail"), GO)),
    ("state_not_kept", "n", flow(COUNT, GO), flow(COUNT, GO, COUNT | {"id": "m"}, edges="n>m")),
    ("inputs", "", chain(GO), chain(GO, inputs={"tax": {"required": True}})),
    (
        "default_unseen",
        "",
        chain(COUNT, GO),
        chain(COUNT, GO, value("a", "context.tax"), inputs={"tax": {"default": 7}}),
    ),
    ("policy_key", "", chain(GO), chain(GO, policy={"concurrency": {"max": 1, "key": "inputs.missing"}})),
    ("marks", "", chain(GO), chain(GO, inputs={"name": {"class": "personal"}})),
    ("marks", "a", chain(GO), chain(GO, value("a", beside={"class": "personal"}))),
]


@pytest.mark.parametrize(("reason", "id", "old", "new"), REFUSED)
async def test_an_incompatible_execution_is_left_unchanged_and_the_step_is_named(play, reason, id, old, new):
    await begun(play, old, new)
    before = encode_execution(play.x())
    assert found((await play.migrate()).refusals) == [(reason, id)]
    assert encode_execution(play.x()) == before


@pytest.mark.parametrize(
    ("new", "ends_after_s"),
    [
        (shifted(chain(delay("d"))), 3600),
        (chain(delay("d"), policy=ON_42), 3600),
        (chain(step("d", "delay", duration="1h", label="Cool off")), 3600),
        (chain(delay("d", "2h")), 600 + 7200),
    ],
)
async def test_an_unchanged_wait_keeps_its_deadline_and_a_changed_one_restarts(play, new, ends_after_s):
    await begun(play, chain(delay("d")), new)
    play.now += 600
    assert (await play.migrate()).moved == 1
    await play.run()
    assert play.x().finished_at - play.x().created_at == ends_after_s
    assert play.now == play.x().finished_at, "no timer is left behind"


@pytest.mark.parametrize("kind", ["dead_letter", "pause"])
async def test_a_dead_letter_completes_with_the_fixed_step(play, sink, kind):
    stuck = write(sink, "pay", {"policy": {"on_exhausted": kind}}, to="refuses")
    before = write(sink, "book"), value("sum")
    await begun(play, chain(*before, stuck), chain(*before, write(sink, "pay")))
    assert found((await play.migrate()).effects) == [("redriven", "pay")]
    await play.rest()
    assert play.statuses() == dict.fromkeys(["book", "sum", "pay"], "completed")
    assert keys(sink) == ["x:book", "x:pay", "x:pay"]
    assert play.ran["x", "sum", ()] == 1, "though it shares a task with the mended step"


@pytest.mark.parametrize("to", ["busy", "refuses"])
async def test_a_write_keeps_its_key_until_a_person_redrives_it(play, sink, to):
    old = chain(write(sink, "pay", DEAD_LETTER, to=to))
    await begun(play, old, shifted(old))
    await play.migrate()
    await play.rest()
    play.do(c.RedriveDeadLettersCommand([2], None))
    await play.rest()
    assert keys(sink) == ["x:pay", "x:pay", "x:pay:r1"]


async def test_a_write_that_waits_to_be_resent_counts_as_started(play, sink):
    old = chain(write(sink, "pay", DEAD_LETTER, to="busy"))
    await begun(play, old, shifted(old), chain(write(sink, "charge", DEAD_LETTER)))
    play.do(c.Pause("x", "ann", "", ""))
    await play.migrate(2)
    assert found((await play.migrate(3)).refusals) == [("step_gone", "pay")]


@pytest.mark.parametrize(
    "mistake",
    [
        {"url": "{{ 'ftp:' + '//127.0.0.1/x' }}"},
        {"client": "unknown"},
        {"body": {"a": "{{ 1 / 0 }}"}},
        {"headers": {"a": "{{ secrets.unknown }}"}},
    ],
)
async def test_an_outcome_stays_unknown_through_a_version_that_sends_nothing(play, sink, mistake):
    pay = write(sink, "pay", DEAD_LETTER)
    play.register(chain(pay), chain(pay | {"data": pay["data"] | mistake}))
    play.start()
    await lose_the_write(play, sink)
    await play.migrate(2, resend_unknown=True)
    await play.rest()
    play.do(c.RedriveDeadLettersCommand([2], None))
    await play.rest()
    assert found((await play.migrate(1)).refusals) == [("outcome_unknown", "pay")]
    await play.migrate(1, resend_unknown=True)
    await play.rest()
    assert keys(sink) == ["x:pay", "x:pay"]


async def test_a_write_keeps_its_key_through_a_version_in_which_it_reads(play, sink):
    reads = step("pay", "http", DEAD_LETTER, method="GET", url=sink.url("busy"))
    await begun(
        play, chain(write(sink, "pay", DEAD_LETTER, to="busy")), chain(reads), chain(write(sink, "pay"))
    )
    for version in (2, 3):
        await play.migrate(version)
        await play.rest()
    assert (play.x().status, keys(sink)[-1]) == ("completed", "x:pay")


async def test_an_outcome_stays_unknown_through_a_retry_of_the_execution(play, sink):
    old = chain(write(sink, "pay"))
    play.register(old, shifted(old))
    play.start()
    await lose_the_write(play, sink)
    play.do(c.Revive("x", encode_execution(play.x()), "ann", "", ""))
    assert found((await play.migrate()).refusals) == [("outcome_unknown", "pay")]


async def test_an_idempotency_key_preserved_by_a_migration_survives_the_deadline(play, sink):
    old = chain(write(sink, "pay", DEAD_LETTER, to="busy"))
    await begun(play, old, shifted(old))
    play.do(c.RedriveDeadLettersCommand([1], None))
    await play.rest()
    play.do(c.Pause("x", "ann", "", ""))
    await play.migrate()
    play.x().deadline = play.now
    play.do(c.TimerFired("x", -1, (), 0))
    await play.rest()
    play.do(c.Revive("x", encode_execution(play.x()), "ann", "", ""))
    await play.rest()
    assert keys(sink) == ["x:pay", "x:pay:r1", "x:pay:r1"]


async def test_a_late_report_does_not_count_for_a_loop_that_was_redriven_in_doubt(play, sink):
    play.register(flow(LOOP | DEAD_LETTER, write(sink, "a"), edges="each.item>a"))
    play.start()
    sent = await lose_the_write(play, sink)
    play.do(c.RedriveDeadLettersCommand([1], None))
    while len(sink.attempts) < 2:
        await play.step()
    assert (play.reports[0].attempt > sent.attempt, keys(sink)) == (True, ["x:a:0"] * 2)


async def test_a_dead_letter_inside_an_unchanged_loop_runs_anew_on_the_new_nodes(play, sink):
    old = flow(LOOP, write(sink, "a"), value("b", "1 / (item - 2)", DEAD_LETTER), edges="each.item>a a>b")
    await begun(play, old, shifted(old) | {"policy": ON_42})
    assert found((await play.migrate()).effects) == [("redriven", "b")]
    [again] = [ready for ready in play.ready if ready.scope.path]
    assert again.program.policies[again.attempt.segment].labels == ON_42["labels"]
    await play.rest()
    play.do(c.ResolveDeadLetterCommand(2, b"\xc0"))
    await play.rest()
    assert (play.x().status, keys(sink)) == ("completed", ["x:a:0", "x:a:1", "x:a:2"])


async def test_a_failed_loop_that_has_written_stays_a_dead_letter_and_keeps_its_rounds(play, sink):
    old = flow(LOOP | DEAD_LETTER, write(sink, "a"), value("b", "1 / (item - 2)"), edges="each.item>a a>b")
    await begun(play, old, shifted(old))
    assert found((await play.migrate()).effects) == [("letter_stays", "each")]
    assert play.state.deadletters.letters[1].workflow_version == 1
    play.do(c.RedriveDeadLettersCommand([1], None))
    await play.rest()
    assert (list(play.state.deadletters.letters), keys(sink)) == ([2], ["x:a:0", "x:a:1"])
    assert play.state.deadletters.letters[2].workflow_version == 2


async def test_analytics_rows_name_the_version_on_which_each_attempt_ran(play):
    await begun(play, chain(value("sum", "1 / 0", DEAD_LETTER)), chain(value("sum")))
    play.now += 60
    await play.migrate()
    play.now += 1
    await play.rest()
    rows = RowBatch()
    add_rows(rows, play.x(), PlanLookup(play.state.definitions[play.x().plan].plan))
    assert [(row.status, row.version) for row in rows.steps] == [("dead_letter", 1), ("completed", 2)]
    assert [row.version for row in rows.waits if row.waited_for == "dead_letter"] == [1]
    assert [(row.migrated_from, row.version) for row in rows.executions] == [(1, 2)]


async def test_an_in_doubt_write_blocks_migration_until_a_resend_is_allowed(play, sink):
    play.register(chain(write(sink, "pay", DEAD_LETTER)), shifted(chain(write(sink, "pay"))))
    play.start()
    await play.step()
    sent = play.reports.pop()
    play.do(c.Lost(sent.id, sent.segment, sent.path, sent.attempt, "worker_lost", "gone", False))
    assert found((await play.migrate()).refusals) == [("outcome_unknown", "pay")]
    assert (await play.migrate(resend_unknown=True)).moved == 1
    play.do(sent)
    assert play.results() == {}, "its late report has the numbers of another step by now"
    await play.rest()
    assert keys(sink) == ["x:pay", "x:pay"]


async def test_a_step_that_waits_for_a_retry_runs_at_once_only_when_it_has_changed(play, sink):
    retried = {"policy": {"retry": {"max_attempts": 2, "initial_interval_s": 60}}}
    old = chain(write(sink, "pay", retried, to="busy"))
    await begun(play, old, shifted(old), shifted(chain(write(sink, "pay", retried))))
    for version, sent in ((2, 1), (3, 2)):
        await play.migrate(version)
        await play.rest()
        assert keys(sink) == ["x:pay"] * sent


@pytest.mark.parametrize("is_of_step", [True, False])
async def test_a_start_time_assigned_by_a_rate_limit_is_preserved(play, is_of_step):
    rate = {"policy": {"rate": {"per_second": 0.01}}}
    old = chain(value("a") | rate) if is_of_step else chain(value("a")) | rate
    await begun(play, old, shifted(old))
    play.start("y")
    await play.migrate(id="y")
    await play.run()
    assert play.x("y").finished_at - play.x("y").created_at == 100


async def test_an_attempt_parked_by_a_breaker_goes_to_the_new_destination(play, sink):
    play.register(chain(write(sink, "pay", to="busy")), shifted(chain(write(sink, "pay"))))
    play.start()
    play.do(c.ForceBreaker(TENANT, "http", "old", "open", "ann", ""))
    [breaker] = play.state.breakers.rows
    play.do(c.ParkAttempts(breaker, [("x", 0, (), 1)]))
    assert play.x().attempts[0].stage == Stage.BREAKER
    await play.migrate()
    await play.rest()
    assert [attempt.name for attempt in sink.attempts] == ["pay"]


def calls(**data):
    return chain(step("call", "sub_workflow", workflow_id="child", **data))


async def test_parent_and_child_find_each_other_when_both_have_moved(play):
    play.register(chain(GO), shifted(chain(GO)), id="child")
    await begun(play, calls(version=1), shifted(calls(version=1)))
    [_, child] = play.state.executions
    assert [(await play.migrate(id=id)).moved for id in ("x", child)] == [1, 1]
    play.send("go", id=child)
    await play.rest()
    assert play.results()["call"]["execution_id"] == child


async def test_a_child_keeps_the_slot_that_it_borrowed_when_both_have_moved(play):
    one = {"policy": {"concurrency": {"key": "'k'", "max": 1}}}
    play.register(chain(GO, **one), shifted(chain(GO, **one)), id="child")
    await begun(play, calls(version=1) | one, shifted(calls(version=1) | one))
    [_, child] = play.state.executions
    play.start("other")
    assert [(await play.migrate(id=id)).moved for id in ("x", child)] == [1, 1]
    assert (play.state.slots.held((TENANT, "k")), play.x("other").attempts) == (1, {})
    play.send("go", id=child)
    await play.rest()
    assert play.x().status == "completed"


async def test_a_changed_call_restarts_unless_its_child_has_written(play, sink):
    play.register(chain(GO, write(sink, "pay"), signal("end")), id="child")
    await begun(play, calls(), calls(inputs={"n": 1}))
    [_, first] = play.state.executions
    assert found((await play.migrate()).effects) == [("begins_anew", "call")]
    await play.rest()
    [_, second] = play.state.executions
    assert play.x(first).status == "cancelled"
    play.send("go", id=second)
    await play.rest()
    assert found((await play.migrate(1)).refusals) == [("child_writes", "call")]


@pytest.mark.parametrize(("title", "status"), [("Pay?", "completed"), ("Pay twice?", "")])
async def test_earlier_votes_count_only_if_the_approval_is_unchanged(play, title, status):
    def asks(title):
        return chain(step("ask", "approval", name="ok", needed=2, title=title))

    await begun(play, asks("Pay?"), shifted(asks(title)))
    play.send("ok", {"approved": True, "by": "jwt:ann"}, by="jwt:ann")
    await play.migrate()
    await play.rest()
    play.send("ok", {"approved": True, "by": "jwt:bob"}, by="jwt:bob")
    await play.rest()
    assert play.x().status == status
    assert [asked.segment for asked in play.x().closed] == [1]


async def test_an_early_signal_cannot_decide_an_approval_that_it_was_not_authorized_for(play):
    asks = step("ask", "approval", name="ok", approvers=["boss"])
    await begun(play, chain(GO, signal("ok")), chain(GO, asks))
    play.send("ok", {"approved": True})
    assert found((await play.migrate()).refusals) == [("signal_kept", "ask")]


async def test_commands_that_name_steps_by_their_old_numbers_are_refused(play):
    await begun(play, chain(GO, signal("b"), signal("c")), chain(GO))
    await play.migrate()
    assert type(play.do(c.Signal("x", "c", b"\xc0", segments=[2]))) is CommandRefused
    assert type(play.do(c.SkipStep("x", 2, (), b"\xc0", "", "", ""))) is CommandRefused


async def test_a_paused_execution_moves_stays_paused_and_loses_no_signal(play):
    await begun(play, chain(GO), shifted(chain(GO)), chain(signal("go", name="other")))
    play.do(c.Pause("x", "ann", "", ""))
    play.send("go", 5)
    assert found((await play.migrate(3)).refusals) == [("wait_ended", "go")]
    assert (await play.migrate()).moved == 1
    await play.rest()
    assert (play.view().status, play.results()) == ("paused", {})
    play.do(c.Resume("x", "ann", "", ""))
    await play.rest()
    assert play.results()["go"]["payload"] == 5


async def test_an_execution_that_is_ending_is_left_alone(play):
    play.register(chain(value("a")), chain(value("b")))
    play.start()
    play.do(c.Cancel("x", ""))
    assert found((await play.migrate()).refusals) == [("ending", "")]


ONE = {"policy": {"concurrency": {"max": 1}}}


@pytest.mark.parametrize("old", [chain(GO) | ONE, chain(GO | ONE)])
async def test_slots_and_queue_positions_are_preserved_and_a_removed_limit_admits_waiters(play, old):
    def waiting():
        return [id for id in "xyz" if any(a.stage == Stage.SIGNAL for a in play.x(id).attempts.values())]

    await begun(play, old, shifted(old), shifted(chain(GO)))
    for id in "yz":
        play.start(id)
    for id in "zxy":
        play.now += 1
        await play.migrate(id=id)
    await play.rest()
    assert waiting() == ["x"]
    await play.migrate(3)
    await play.rest()
    assert waiting() == ["x", "y"]
    await play.migrate(3, "z")
    await play.rest()
    assert waiting() == ["x", "y", "z"]


async def test_inputs_keep_their_defaults_and_get_new_ones_with_new_policy_keys(play):
    inputs = {"a": {"default": 10}, "b": {"default": 2}}
    limit = {"concurrency": {"max": 1, "key": "inputs.b"}}
    new = chain(GO, value("sum", "inputs.a + inputs.b"), inputs=inputs, policy=limit)
    await begun(play, chain(GO, inputs={"a": {"default": 1}}), new)
    await play.migrate()
    play.send("go")
    await play.rest()
    assert (play.results()["sum"], play.x().keys) == (3, ["2"])


async def test_a_new_step_on_a_branch_that_was_not_taken_is_skipped(play):
    both = step("if", "condition", condition="true"), GO
    new = flow(*both, value("new"), edges="if.true>go if.false>new new>go")
    await begun(play, flow(*both, edges="if.true>go"), new)
    await play.migrate()
    assert play.statuses() == {"if": "completed", "new": "skipped", "go": "waiting"}


async def test_a_wait_whose_input_changes_restarts(play):
    steps = value("a"), value("b"), GO
    await begun(play, flow(*steps, edges="a>go"), flow(*steps, edges="b>go"))
    assert found((await play.migrate()).effects) == [("begins_anew", "go")]


async def test_a_retry_and_a_fork_go_on_with_the_new_version(play, sink):
    old = chain(value("a"), write(sink, "b"), value("c"), step("end", "fail", DEAD_LETTER))
    await begun(
        play, old, chain(value("a", beside=OWN_SEGMENT), write(sink, "b"), value("c"), step("end", "fail"))
    )
    await play.migrate()
    await play.rest()
    play.do(c.Revive("x", encode_execution(play.x()), "ann", "", ""))
    await play.rest()
    assert (play.x().status, set(play.ran.values()), keys(sink)) == ("failed", {1}, ["x:b"])
    fork = build_fork(
        play.x(), play.state.definitions[play.plan(2)].program, "b", id="y", inputs=None, results={}
    )
    play.do(c.Fork("y", encode_execution(fork), "b", TENANT, "ann", ""))
    assert play.statuses("y") == {"a": "completed", "b": "queued", "c": "pending", "end": "pending"}
