"""Resource usage of attempts: in the history, in views, and summed by day, tenant and workflow."""

from __future__ import annotations

from itertools import product
from pathlib import Path

from msgspec.structs import replace

from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.run import commands as c
from node.coordinator.state.cost.usage import DAY_S, UsageLimits, UsageTable, add_usage, sum_usages
from node.coordinator.state.executions.journal import expand
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.features import schema
from node.features.executions.statistics.queries import GetUsage
from node.features.executions.statistics.summary import build_usage_report
from node.language.messages import USAGE_AMOUNT_MAX, AttemptOccupancy, SegmentResult, Usage
from tests.unit.coordinator.plans import Machine, chain, done, failed, retrying, waits

LIMITS = UsageLimits()


def using(result: SegmentResult, wall_us: int, **more: int) -> SegmentResult:
    return replace(result, usage=Usage(wall_us, **more))


def fire(m: Machine) -> None:
    """Advance to the most recently set timer, and fire it."""
    timer = m.fx.timers[-1]
    key = timer.key
    m.do(c.TimerFired(key.id, key.segment, key.path, key.attempt), after=timer.due - m.now)


def test_every_attempt_counts_once_in_its_step_its_execution_and_the_sums():
    plan = chain(2, policy=retrying(2))
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, using(failed("s0"), 10, memory_peak_bytes=7, calls=1))
    fire(m)
    m.report(x, 0, using(done(plan, 0), 20, memory_peak_bytes=5))
    last = c.Completed(x.id, 1, (), m.attempt(x, 1).number, using(done(plan, 1), 40))
    m.do(last)
    m.do(last)  # a repetition is fenced
    view = view_of(x, plan, nobody_runs, steps=True)
    assert view.usage == Usage(70, memory_peak_bytes=7, calls=1)
    assert [step.usage and step.usage.wall_us for step in view.steps or ()] == [30, 40]
    told = [event.detail["usage"]["wall_s"] for event in expand(x.journal, plan) if "usage" in event.detail]
    assert told == [1e-05, 2e-05, 4e-05]
    (row,) = m.state.usage.rows.values()
    assert (row.executions, row.attempts, row.wall_us, row.calls) == (1, 3, 70.0, 1.0)


def test_usage_before_a_wait_is_visible_at_once_and_journaled_when_the_step_ends():
    plan = chain(1, effect="wait")
    m = Machine(plan)
    x = m.start(plan)
    m.report(x, 0, using(waits(plan, 0, duration_s=5.0), 10))
    assert view_of(x, plan, nobody_runs, steps=True).usage == Usage(10)
    fire(m)
    m.report(x, 0, using(done(plan, 0), 1))
    view = view_of(x, plan, nobody_runs, steps=True)
    assert (view.usage, x.journal[-2].usage is not None) == (Usage(11), True)


def test_old_days_expire_and_workflows_over_the_limit_share_a_row():
    table = UsageTable()
    limits = UsageLimits(keep_days=2, rows_max=2)
    for day, workflow in ((1, "a"), (2, "a"), (2, "b"), (2, "c"), (2, "d"), (2, "a")):
        table.add(day * DAY_S, "t", workflow, Usage(1), limits, is_first=True)
    assert {key: row.attempts for key, row in table.rows.items()} == {
        (1, "t", "a"): 1,
        (2, "t", "a"): 2,
        (2, "t", ""): 3,
    }
    table.add(3 * DAY_S, "t", "a", Usage(1), limits, is_first=True)
    assert (1, "t", "a") not in table.rows
    table.check_invariants()


def test_a_report_groups_filters_and_sorts():
    table = UsageTable()
    for day, tenant, workflow, wall in (
        (5, "t", "a", 1),
        (6, "t", "b", 9),
        (6, "u", "a", 4),
        (40, "t", "a", 2),
    ):
        table.add(day * DAY_S, tenant, workflow, Usage(wall), LIMITS, is_first=True)

    def lines(**question: object) -> list[tuple[object, ...]]:
        found = build_usage_report(table.rows, GetUsage(**question), 40.5 * DAY_S)  # type: ignore[arg-type]
        assert found.total.usage.wall_us == sum(line.usage.wall_us for line in found.lines)
        return [(line.day, line.tenant, line.workflow_id, line.usage.wall_us) for line in found.lines]

    assert lines() == [(None, "t", "a", 2)]
    assert lines(since=0) == [(None, "t", "b", 9), (None, "u", "a", 4), (None, "t", "a", 3)]
    assert lines(since=0, by="tenant") == [(None, "t", None, 12), (None, "u", None, 4)]
    assert lines(since=0, until=6, by="day", tenant="t") == [(5, None, None, 1), (6, None, None, 9)]
    assert lines(since=0, workflow="b") == [(None, "t", "b", 9)]


def test_sums_are_in_the_store_and_in_snapshots(tmp_path: Path):
    plan = chain(1)
    m = Machine(plan)
    m.report(m.start(plan), 0, using(done(plan, 0), 10))
    job = FlushJob(m.state, index=1, term=1, ended=[], accepted_before=0)
    assert job.encode_some(m.state, count_max=100)
    store, other = LiveStore(tmp_path / "live.db", schema()), LiveStore(tmp_path / "other.db", schema())
    store.write(job)
    installed, _ = other.install(store.begin_snapshot()[1])
    for state in (store.load()[0], installed):
        assert state.usage.rows == m.state.usage.rows
        assert state.usage.rows
    store.close()
    other.close()


def test_absurd_usage_reports_cannot_overflow_the_sums():
    table = UsageTable()
    for _ in range(3000):
        table.add(0.0, "t", "w", Usage(USAGE_AMOUNT_MAX, USAGE_AMOUNT_MAX), LIMITS, is_first=False)
    assert build_usage_report(table.rows, GetUsage(), 1.0).total.usage.wall_us == USAGE_AMOUNT_MAX


def test_adding_two_usages_gives_the_same_result_as_the_general_sum():
    """Nodes of the previous release use the general sum, and replicas must agree."""
    slot = AttemptOccupancy("", 7, None, False)
    usual = Usage(1, 2, 3, 4, 5, 6, occupied=(slot,), input_hash="ab")
    usages = [
        usual,
        Usage(60, 50, 40, 30, 20, 10, occupied=(slot,)),
        Usage(),
        replace(usual, cpu_us=USAGE_AMOUNT_MAX),
        replace(usual, meters=(("tokens", 1.0),)),
        replace(usual, occupied=(replace(slot, held_us=USAGE_AMOUNT_MAX),)),
        replace(usual, occupied=(replace(slot, kind="large"),)),
        replace(usual, occupied=(replace(slot, is_lost=True),)),
    ]
    for pair in product(usages, repeat=2):
        assert add_usage(*pair) == sum_usages(pair)
