"""Tests how the state machine applies budget verdicts, and blocks executions while a budget is used up."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from node.coordinator.leader.reads.views import nobody_runs, status_of
from node.coordinator.run import commands as c
from node.coordinator.run.apply import outstanding
from node.coordinator.run.interventions.operation_rules import build_fork
from node.coordinator.state.effects import CommandRefused, StartAccepted
from node.coordinator.state.executions.execution import Gate, encode_execution
from node.coordinator.state.feature_levels import LEVEL
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.features import schema
from node.features.cost.budgets import state as budgets
from node.features.cost.budgets.state import (
    BudgetVerdict,
    DeleteBudget,
    PutBudget,
    RecordBudgetVerdicts,
    ReleaseBlockedExecutions,
)
from node.features.cost.budgets.table import BUDGETS, BudgetNotice, BudgetTerms
from node.language import codec
from node.language.messages import RateLimit
from tests.features.workflows.migrations.driver import OWN_SEGMENT, MigrationDriver, value
from tests.features.workflows.migrations.test_rule import chain as in_a_row
from tests.support.rigs.saga_rig import SagaDriver, step, workflow
from tests.transcripts import transcribed
from tests.unit.coordinator.executions.test_retry_skip_fork import fork, revive
from tests.unit.coordinator.plans import Machine, Seg, chain, done, failed, make_plan, start, waits
from tests.unit.coordinator.scheduling.test_workflow_limits import limited, running_ids, start_executions

KEY = "default", "", "day"
MIDNIGHT = 86_400.0
PLAN = chain(2, level=2)


def machine(*plans) -> Machine:
    m = Machine(*plans or (PLAN,))
    m.state.level = LEVEL
    return m


def put(m, key=KEY, amount="1", **terms):
    known = BUDGETS.of(m.state).get(key)
    return m.do(PutBudget(key, BudgetTerms(amount, **terms), known.revision if known else 0, "ann")).answers[
        0
    ]


def apply_verdict(m, status, key=KEY, threshold=1):
    notice = (
        None
        if status == "free"
        else BudgetNotice(f"n{len(m.log)}", status, threshold, m.now, "1", "EUR", BudgetTerms("1"))
    )
    m.do(
        RecordBudgetVerdicts(
            m.state.now, [BudgetVerdict(key, BUDGETS.of(m.state)[key].revision, status, MIDNIGHT, notice)]
        )
    )


def use_up(m, key=KEY, **terms):
    put(m, key, **terms)
    apply_verdict(m, "used_up", key)


def release_blocked(m) -> int:
    return m.do(ReleaseBlockedExecutions(list(m.state.executions))).answers[0]


def test_a_used_up_budget_blocks_new_executions_until_freed_and_lets_running_ones_end():
    m = machine()
    old = m.start(PLAN, "old")
    use_up(m)
    start_executions(m, PLAN, "1", "2")
    assert [status_of(m.state.executions[id], nobody_runs) for id in "12"] == ["queued", "queued"]
    m.report(old, 0, done(PLAN, 0))
    m.report(old, 1, done(PLAN, 1))
    assert (old.status, release_blocked(m), running_ids(m)) == ("completed", 0, [])
    apply_verdict(m, "free")
    start_executions(m, PLAN, "3")
    assert running_ids(m) == [], "it does not pass those that were held"
    assert release_blocked(m) == 3
    assert [ready.execution.id for ready in m.fx.ready] == ["1", "2", "3"]
    assert m.start(PLAN, "4").gate == Gate.OPEN


def test_a_budget_blocks_only_its_tenant_or_workflow_and_priorities_below_the_exemption():
    m = machine()
    m.do(c.RegisterWorkflow("w", PLAN.hash, "", ""))
    use_up(m, ("default", "w", "month"), except_priority=8)
    use_up(m, ("watched", "", "day"), then="nothing")
    others = {
        "tenant": {"tenant": "other"},
        "workflow": {"workflow_id": "v"},
        "watched": {"tenant": "watched"},
    }
    for id, fields in {"7": {"priority": 7}, "8": {"priority": 8}, "9": {"priority": 9}, **others}.items():
        m.start(PLAN, id, **fields)
    m.start(PLAN, "notice", passes_budgets=True)
    assert running_ids(m) == ["8", "9", *others, "notice"]


def test_a_notice_passes_its_budget_after_a_debounce_window():
    driver = SagaDriver()
    driver.apply(PutBudget(KEY, BudgetTerms("1"), 0, "ann"))
    budget = BUDGETS.of(driver.state)[KEY]
    BUDGETS.of(driver.state)[KEY] = replace(budget, status="used_up", until=MIDNIGHT)
    alert = workflow([step("page")], debounce={"wait": "1s", "max_wait": "1s"})
    for id, passes in (("1", False), ("2", False), ("3", True), ("4", False)):
        driver.start(alert, id=id.zfill(26), passes_budgets=passes)
        driver.wait(1 if id in "14" else 0)
    driver.run()
    assert ([x.gate for x in driver.state.executions.values()], driver.written) == ([Gate.BUDGET], ["page"])


def test_a_used_up_budget_stops_an_endless_chain_of_restarts():
    driver = SagaDriver()
    driver.apply(PutBudget(KEY, BudgetTerms("1"), 0, "ann"))
    driver.start(workflow([step("work"), step("again", "restart")], "work again", key="'one'"))
    BUDGETS.of(driver.state)[KEY] = replace(BUDGETS.of(driver.state)[KEY], status="used_up", until=MIDNIGHT)
    for id in ("work", "again"):
        driver.report(driver.dispatch(id))
    assert [(x.gate, x.business_key) for x in driver.state.executions.values()] == [(Gate.BUDGET, "one")]


def test_an_execution_under_two_budgets_waits_for_both():
    m, month = machine(), ("default", "", "month")
    use_up(m)
    use_up(m, month)
    m.start(PLAN)
    m.do(DeleteBudget(KEY))
    assert release_blocked(m) == 0
    m.do(DeleteBudget(month))
    assert release_blocked(m) == 1


def test_a_new_period_is_free_without_a_verdict():
    m = machine()
    use_up(m, then="refuse")
    assert isinstance(m.do(start(PLAN), after=MIDNIGHT - m.now - 1).answers[0], CommandRefused)
    assert isinstance(m.do(start(PLAN), after=1).answers[0], StartAccepted)
    assert running_ids(m) == ["x"]


def test_a_rejection_names_the_limit_and_stores_no_key_and_a_repeated_start_succeeds():
    m = machine()
    first = m.start(PLAN, "1", key="k", digest=b"d")
    use_up(m, then="refuse")
    assert m.do(start(PLAN, "2", key="k", digest=b"d")).answers == [StartAccepted("1", first, True)]
    [refused] = m.do(start(PLAN, "3", key="new")).answers
    assert (refused.code, refused.limit, refused.retry_after_s) == ("overloaded", "budget", 3600.0)
    assert refused.message == transcribed("--day AMOUNT")
    assert m.do(start(PLAN, "3"), after=MIDNIGHT - m.now - 20).answers[0].retry_after_s == 20
    assert (list(m.state.executions), len(m.state.dedupe)) == (["1"], 1)


def test_the_timeout_starts_when_the_execution_is_released():
    m = machine()
    use_up(m)
    x = m.start(PLAN, timeout_s=60.0)
    assert outstanding(m.state) == ([], [])
    m.do(c.TimerFired("x", -1, (), 0), after=600)
    apply_verdict(m, "free")
    release_blocked(m)
    assert (x.status, x.deadline) == ("", m.now + 60)


def test_a_blocked_execution_can_be_cancelled_terminated_and_paused():
    m = machine()
    use_up(m)
    start_executions(m, PLAN, "1", "2", "3")
    m.do(c.Cancel("1", ""))
    m.do(c.Terminate("2", "ann", "", "k"))
    m.do(c.Pause("3", "ann", "", "k"))
    assert {id: x.status for id, x in m.finished.items()} == {"1": "cancelled", "2": "terminated"}
    apply_verdict(m, "free")
    assert (release_blocked(m), m.fx.ready) == (1, [])
    assert len(m.do(c.Resume("3", "ann", "", "k2")).ready) == 1


@pytest.mark.parametrize("then", ["hold", "refuse"])
def test_children_and_retries_pass(then):
    parent = make_plan([Seg(effect="wait")], name="parent")
    m = machine(PLAN, parent)
    m.do(c.RegisterWorkflow("w", PLAN.hash, "", ""))
    x, fails = m.start(parent, "p", workflow_id="parent"), m.start(PLAN, "f")
    m.report(fails, 0, failed(retryable=False))
    use_up(m, then=then)
    request = codec.encode({"workflow_id": "w", "version": None, "inputs": {}, "on_cancel": "cancel"})
    m.report(x, 0, waits(parent, 0, "child", data=request))
    revive(m, fails)
    assert len(running_ids(m)) == 3


def test_a_fork_counts_as_a_new_execution_and_continues_after_its_inherited_results():
    m = machine()
    x = m.start(PLAN)
    m.report(x, 0, done(PLAN, 0))
    use_up(m, then="refuse")
    assert fork(m, x, "s1").limit == "budget"
    put(m, then="hold")
    y = fork(m, x, "s1").execution
    assert (y.gate, y.attempts) == (Gate.BUDGET, {})
    apply_verdict(m, "free")
    release_blocked(m)
    m.report(y, 1, done(PLAN, 1))
    assert y.status == "completed"


@pytest.mark.parametrize("on_full", ["queue", "reject"])
def test_a_blocked_execution_takes_no_concurrency_slot_and_waits_for_one_after_release(on_full):
    plan = limited(on_full=on_full)
    m = machine(plan)
    use_up(m, except_priority=9)
    start_executions(m, plan, "1", "2")
    urgent = m.start(plan, "urgent", priority=9)
    apply_verdict(m, "free")
    assert (release_blocked(m), running_ids(m)) == (2, ["urgent"])
    m.report(urgent, 0, done(plan, 0))
    assert running_ids(m) == ["1"]


def test_executions_over_the_rate_limit_stay_blocked_and_do_not_fail():
    plan = limited(0, rate=RateLimit(0.1))
    m = machine(plan)
    m.state.limits = replace(m.state.limits, keyed=replace(m.state.limits.keyed, rate_ahead_max=2))
    use_up(m)
    start_executions(m, plan, *"1234")
    apply_verdict(m, "free")
    release_blocked(m)
    assert [x.gate for x in m.state.executions.values()] == [Gate.OPEN, Gate.RATE, Gate.RATE, Gate.BUDGET]
    assert m.do(ReleaseBlockedExecutions(["4"]), after=10).answers == [1]
    assert not m.finished


async def test_blocked_executions_and_forks_migrate_and_run_the_new_version():
    play = MigrationDriver(None)
    first = value("a", "1", OWN_SEGMENT)
    play.register(in_a_row(first, value("b", "2")), in_a_row(first, value("b", "3"), value("c", "4")))
    play.start("origin")
    await play.run()
    use_up(play.machine)
    play.start("x")
    origin = play.x("origin")
    made = build_fork(
        origin, play.state.definitions[origin.plan].program, "b", id="y", inputs=None, results={}
    )
    play.do(c.Fork("y", encode_execution(made), "b", "default", "ann", ""))
    for id in "xy":
        await play.migrate(id=id)
    await play.run()
    assert [(play.x(id).gate, play.x(id).workflow_version) for id in "xy"] == [(Gate.BUDGET, 2)] * 2
    apply_verdict(play.machine, "free")
    play.do(ReleaseBlockedExecutions(["x", "y"]))
    await play.run()
    assert play.results("x") == play.results("y") == {"a": 1, "b": 3, "c": 4}
    assert sorted(step for id, step, _ in play.ran if id == "y") == ["b", "c"]
    assert "execution_held_by_budget" in [event.type for event in play.events("x")]


def test_budgets_and_blocked_executions_survive_a_restart(tmp_path: Path):
    m = machine()
    use_up(m, warn=0.5, notify="tell@2")
    start_executions(m, PLAN, "1", "2")
    before, job = BUDGETS.of(m.state), FlushJob(m.state, index=1, term=1, ended=[], accepted_before=0)
    assert job.encode_some(m.state, count_max=100)
    store = LiveStore(tmp_path / "live.db", schema())
    store.write(job)
    m.state = store.load()[0]
    store.close()
    check_invariants(m.state)
    assert (BUDGETS.of(m.state), BUDGETS.of(m.state).waiting, release_blocked(m)) == (
        before,
        before.waiting,
        0,
    )
    apply_verdict(m, "free")
    assert release_blocked(m) == 2


def test_a_verdict_for_outdated_terms_state_or_period_is_ignored():
    m = machine()
    put(m)
    verdict, found_at = BudgetVerdict(KEY, 1, "used_up", MIDNIGHT), m.state.now
    put(m, amount="2")
    assert m.do(RecordBudgetVerdicts(found_at, [verdict]), after=1).answers == [[]]
    apply_verdict(m, "warned")
    assert m.do(RecordBudgetVerdicts(found_at, [replace(verdict, revision=2)])).answers == [[]]
    m.do(DeleteBudget(KEY))
    put(m)
    assert m.do(RecordBudgetVerdicts(found_at, [verdict])).answers == [[]], "its revision is 1 again"
    assert m.do(RecordBudgetVerdicts(m.now, [verdict]), after=MIDNIGHT).answers == [[]]
    assert BUDGETS.of(m.state)[KEY].status == "free"


def test_each_threshold_has_one_notice_per_period():
    m = machine()
    use_up(m, notify="tell")
    first = BUDGETS.of(m.state)[KEY].pending_notice_at(m.now)
    m.do(budgets.RecordBudgetNotification(KEY, first.id, "e1", ""))
    apply_verdict(m, "free")
    apply_verdict(m, "used_up")
    assert BUDGETS.of(m.state)[KEY].pending_notice_at(m.now) is None
    apply_verdict(m, "used_up", threshold=2)
    assert BUDGETS.of(m.state)[KEY].pending_notice_at(m.now).id != first.id


def test_a_stale_update_an_unknown_workflow_and_too_many_budgets_are_rejected(monkeypatch):
    monkeypatch.setattr(budgets, "budgets_max", 2)
    m = machine()
    put(m)
    assert m.do(PutBudget(KEY, BudgetTerms("2"), 0, "bob")).answers[0].code == "conflict"
    assert put(m, ("default", "typo", "day")).code == "not_found"
    assert put(m, ("second", "", "day")).revision == 1
    assert put(m, ("third", "", "day")).limit == "budgets_max"
    assert put(m, amount="3").revision == 2
