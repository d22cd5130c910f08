"""Tests the leader's ETAs from recorded durations, with real coordinators and tables in virtual time."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime

import msgspec
import pytest

from cli.ui.text import range_text
from node.authorization.caller import Caller, acting_as
from node.coordinator.engine import ExecutionView
from node.coordinator.leader.reads import duration_cache
from node.coordinator.leader.reads.duration_cache import (
    CachedDurations,
    DurationCache,
    DurationKey,
    DurationStats,
)
from node.coordinator.prediction.step_stats import times_of
from node.coordinator.run import commands as c
from node.errors import Unavailable
from node.features.cost.budgets.running_executions import find_running_executions
from node.features.executions.explanations.why import explain_execution
from node.features.optimizer.estimates import eta
from node.features.triggers.background import ScheduleService
from node.language.messages import StepPolicy
from tests.features.optimizer.estimates.rig import evenly, timed
from tests.features.triggers.rig import ScheduleCluster
from tests.transcripts import transcribed
from tests.unit.coordinator.dispatch_rig import dispatch_only_to, virtual
from tests.unit.coordinator.plans import Seg, chain, done, make_plan, spawns, waits

pytestmark = pytest.mark.shard("optimizer")

approx = pytest.approx
TWO = chain(2, level=2)
ONE = make_plan([Seg(effect="read")], name="one")
HEDGED = make_plan([Seg(effect="read", policy=StepPolicy(hedge=True))], name="hedged")
LOOP = make_plan([Seg(body=1), Seg(effect="read", scope=1)], name="loop")
FUSED = make_plan([Seg(steps=2), Seg(effect="read", after=[0])], name="fused")
PLANS = {"order": TWO, "one": ONE, "hedged": HEDGED, "loop": LOOP, "fused": FUSED}
USUAL = [(seconds, 2) for seconds in evenly(4, 8)]


@virtual
async def test_the_eta_follows_an_execution_until_it_ends_or_outlasts_all_recorded_ones(tmp_path):
    async with timed(tmp_path, PLANS) as t:
        await t.history("order", USUAL)
        id, slow = await t.start("order", 7, 2), await t.start("order", 12, 2)
        await asyncio.sleep(1)
        assert (await t.leader.executions.get(id)).expected_end is None, "a read does not wait for the tables"
        assert await t.left(id) == approx((5.4, 8.6), abs=0.25)
        await asyncio.sleep(5)
        assert await t.left(id) == approx((2.2, 3.8), abs=0.25), "only those that took as long tell of it"
        await asyncio.sleep(1.5)
        assert await t.left(id) == approx((1.5, 1.5), abs=0.2)
        await asyncio.sleep(2)
        assert (await t.left(id), await t.left(slow)) == (None, None)
        await asyncio.sleep(3)
        assert await t.left(slow) == approx((1.4, 1.4), abs=0.3), "in its next step it is as the others were"


@virtual
async def test_the_tables_are_queried_only_on_a_read_and_only_if_they_may_have_new_data(tmp_path):
    async with timed(tmp_path, PLANS) as t:
        await t.history("order", USUAL[:10])
        id = await t.start("order", 60, 2)
        await asyncio.sleep(1)
        assert (await t.left(id), t.queries) == (None, [])
        await t.history("order", USUAL)
        young = await t.start("order", 60, 2)
        assert (await t.left(young), t.queries) == (None, [])
        await asyncio.sleep(1)
        assert await t.left(young) is not None
        await asyncio.sleep(10)
        await t.left(young)
        assert len(t.queries) == 1, "nothing has ended since"
        await t.history("order", [(1, 1)])
        await asyncio.sleep(5)
        await t.left(young)
        assert len(t.queries) == 1, "one more beside 50 is little news"
        await t.history("order", [(1, 1)] * 2)
        await asyncio.sleep(5)
        await t.left(young)
        assert len(t.queries) == 2


@virtual
async def test_waits_and_early_reads_cause_no_query_and_an_eta_error_fails_no_read(tmp_path, monkeypatch):
    async with timed(tmp_path, PLANS) as t:
        await t.history("order", USUAL[:20])
        id = await t.start("order", 8, 2)
        await t.twice(lambda: t.leader.executions.get(id, wait_s=1))
        assert t.queries == []
        assert await t.left(id) is not None
        young = await t.start("order", 8, 2)
        assert await t.left(young) is None
        await asyncio.sleep(1)
        monkeypatch.setattr(duration_cache, "task_input_size", None)
        assert await t.left(young) is None
        assert (await explain_execution(t.leader, young)).reasons[0].code == "running"
        assert t.cluster.remote.empty_at("v1", None) is None


@virtual
async def test_reads_use_cached_durations_while_the_tables_fail(tmp_path, caplog):
    async with timed(tmp_path, PLANS) as t:
        await t.history("order", USUAL)
        await t.history("one", [(5,)] * 20)
        id = await t.start("order", 5, 2)
        await asyncio.sleep(1)
        assert await t.left(id) is not None
        t.failure = Unavailable("no voter has the tables")
        await t.history("order", [(7, 1)] * 2)
        id, other = await t.start("order", 5, 2), await t.start("one", 5)
        for _ in range(3):
            await asyncio.sleep(1)
            assert await t.left(id) is not None
            assert await t.left(other) is None
        assert len(t.queries) == 3, "it is not tried again at once"
        assert [getattr(each, "event", "") for each in caplog.records].count("optimizing.times_unknown") == 1


@virtual
async def test_a_paused_execution_has_no_eta_and_does_not_affect_other_etas(tmp_path):
    async with timed(tmp_path, PLANS) as t:
        cancelled = [await t.start("order", 3, 30) for _ in range(30)]
        await asyncio.sleep(4)
        for id in cancelled:
            await t.leader.operations.cancel(id)
        await t.history("order", [(3, 3)] * 20)
        id = await t.start("order", 3, 3)
        await asyncio.sleep(1)
        assert await t.left(id) == approx((5, 5), abs=0.2)
        await t.leader.commands.propose(c.Pause(id, "ann", "", "k1"))
        assert await t.left(id) is None
        await t.leader.commands.propose(c.Resume(id, "ann", "", "k2"))
        assert await t.left(id) is not None
        await t.leader.commands.propose(c.PauseQueue("default", True, "ann", ""))
        assert await t.left(id) is None


@virtual
async def test_durations_do_not_leak_between_tenants_or_under_access_policies_between_workflows(tmp_path):
    async with timed(tmp_path, PLANS) as t:
        with acting_as(Caller("bob", "other", "admin", "token")):
            await t.leader.workflows.register(workflow_id="order", payload=b"order")
        await t.history("order", [(2, 2)] * 50)
        ours = await t.start("one", 30)
        theirs = await t.start("order", 30, 1, tenant="other")
        await asyncio.sleep(1)
        assert await t.left(theirs) is None
        await asyncio.sleep(4)
        assert "longer" not in (await t.twice(lambda: explain_execution(t.leader, theirs))).reasons[0].text
        [reason] = (await t.twice(lambda: explain_execution(t.leader, ours))).reasons
        assert reason.text == transcribed("99")
        assert reason.detail == {"worker": "v1", "longer_than_type": 0.99}
        t.leader.state.rights.put_rules("default", "permit(principal, action, resource);", 0, t.now(), "ann")
        assert "longer" not in (await explain_execution(t.leader, ours)).reasons[0].text
        assert t.queries == ["default"]


@virtual
async def test_the_eta_uses_the_deadline_of_a_timer_and_the_item_count_of_a_loop(tmp_path):
    def script(task, plan, seconds):
        if task.segment == 0 and task.resume is None and plan is FUSED:
            return 0.01, waits(plan, 0, duration_s=seconds)
        if task.segment == 0 and task.resume is None:
            return 0.01, spawns(plan, 0, [b"\x01"] * int(seconds), at_once=1)
        return (0.01, done(plan, 0)) if task.segment == 0 else None

    async with timed(tmp_path, PLANS) as t:
        t.script = script
        await t.history("fused", [(seconds, 2) for seconds in evenly(1, 3, 20)])
        await t.history("loop", [(2, 1), (8, 1)] * 20)
        sleeps, short, long = (
            await t.start("fused", 3600, 2),
            await t.start("loop", 2, 1),
            await t.start("loop", 8, 1),
        )
        await asyncio.sleep(1)
        assert await t.left(sleeps) == approx((3601, 3601), abs=0.3)
        assert await t.left(short) == approx((1, 1), abs=0.3)
        assert await t.left(long) == approx((7, 7), abs=0.5)


@virtual
async def test_why_reports_a_step_that_is_slower_than_others_with_a_similar_input_size(tmp_path):
    async with timed(tmp_path, PLANS) as t:
        await t.history("one", [(each,) for each in evenly(1, 2, 120)])
        await t.history("one", [(6,)] * 20, more="x" * 5000)
        id, big = await t.start("one", 30), await t.start("one", 30, more="x" * 5000)
        await asyncio.sleep(1.2)
        [reason] = (await t.twice(lambda: explain_execution(t.leader, id))).reasons
        assert ("longer" in reason.text, reason.detail) == (False, {"worker": "v1"})
        await asyncio.sleep(3)
        [reason] = (await explain_execution(t.leader, id)).reasons
        assert reason.text == transcribed("99")
        assert (reason.code, reason.detail["longer_than"]) == ("running", 0.99)
        assert "longer" not in (await explain_execution(t.leader, big)).reasons[0].text
        await asyncio.sleep(3)
        assert (await explain_execution(t.leader, big)).reasons[0].text.endswith("95% of its earlier runs"), (
            "20 cannot tell of 1 in 100"
        )


@pytest.mark.parametrize(("tables", "seconds"), [("whole", 1.0), ("behind", 5.5), ("away", 10.0)])
@virtual
async def test_a_new_leader_hedges_its_first_attempt_by_the_recorded_p95(tmp_path, tables, seconds):
    async with timed(tmp_path, PLANS, voters=3) as t:
        await t.history("hedged", [(0.5,)] * 30)
        t.failure = Unavailable("no tables") if tables == "away" else None
        t.is_behind = tables == "behind"
        t.cluster.elect("v2")
        await t.cluster.until(lambda: all(t.cluster.remote.status_of(id) == "up" for id in t.cluster.all()))
        tries = []
        t.script = lambda task, plan, seconds: (
            tries.append(t.now()) or 10 if not tries else 0.5,
            done(plan, 0),
        )
        id = await t.start("hedged", 0)
        await asyncio.sleep(0.1)
        t.is_behind = False
        view = await t.cluster.ended(id)
        assert view.finished_at - view.created_at == approx(seconds, abs=0.15)
        assert t.leader.stats()["hedges_total"] == (tables != "away")


@virtual
async def test_a_node_that_drains_is_empty_when_its_last_task_ends(tmp_path):
    async with timed(tmp_path, PLANS, workers=("w1",)) as t:
        await t.history("one", [(each,) for each in evenly(4, 8, 120)])
        await dispatch_only_to(t.cluster, "w1")
        for _ in range(8):
            await t.start("one", 20)
        await asyncio.sleep(1)

        async def left(by=None):
            end = t.cluster.remote.empty_at("w1", by)
            return end and tuple(each - t.now() for each in end)

        assert await t.twice(left) == approx((3 + 4 * 0.1 ** (1 / 8), 3 + 4 * 0.9 ** (1 / 8)), abs=0.35)
        assert await left(t.now() + 2) == approx((2, 2))
        await asyncio.sleep(8)
        assert await left() is None
        await asyncio.sleep(12)
        id = await t.start("hedged", 20)
        await asyncio.sleep(1)
        await t.twice(lambda: explain_execution(t.leader, id))
        assert await t.twice(left) is None, "other steps of its type do not tell when it ends"


@virtual
async def test_a_new_leader_immediately_reassigns_a_task_expected_to_outlast_its_node(tmp_path):
    async with timed(tmp_path, PLANS, voters=2, workers=("w1",)) as t:
        await t.history("one", [(20,)] * 20)
        t.cluster.elect("v2")
        await t.cluster.until(lambda: all(t.cluster.remote.status_of(id) == "up" for id in t.cluster.all()))
        await dispatch_only_to(t.cluster, "w1")
        id = await t.start("one", 20)
        await t.cluster.until(lambda: t.cluster.where(id) == ["w1"])
        t.run_tasks(t.cluster.nodes["v2"])
        await t.leader.cluster.drain_member("w1", within_s=15)
        await t.cluster.until(lambda: t.cluster.where(id) == ["v2"], within_s=2)


@pytest.mark.parametrize(
    ("terms", "told"),
    [
        ({"when": {"every": "1h"}, "finish_within": "2m"}, transcribed()),
        ({"when": {"every": "1h"}, "finish_within": "3m"}, ""),
        ({"when": {"every": "1m"}}, transcribed()),
        ({"when": {"every": "1m"}, "concurrency": {"on_full": "queue"}}, ""),
    ],
)
@virtual
async def test_a_schedule_reports_a_run_that_is_expected_to_end_too_late(tmp_path, terms, told):
    async with timed(tmp_path, PLANS) as t:
        await t.history("order", [(seconds, 30) for seconds in evenly(60, 120, 20)])
        schedules = ScheduleCluster(t.cluster)
        t.beside(ScheduleService(t.leader, schedules.ask, t.leader.starts.start))
        first = datetime.fromtimestamp(t.leader.consensus_wall_time() + 60, UTC).isoformat()[:16]
        terms = {**terms, "when": {**terms["when"], "from": first}}
        await schedules.put(workflow="order", inputs={"seconds": [100.0, 30.0]}, **terms)
        await schedules.sleep_until(f"{first}Z")
        await asyncio.sleep(1)
        view = await t.twice(schedules.view)
        assert view.at_risk == told
        with acting_as(Caller("bob", "default", "unknown", "token")):
            assert (await schedules.view()).at_risk == ""


@virtual
async def test_a_budget_reports_running_executions_and_their_latest_eta(tmp_path):
    whole, of_order, idle = ("default", "", "day"), ("default", "order", "day"), ("other", "", "day")
    async with timed(tmp_path, PLANS) as t:
        await t.history("order", USUAL)
        await t.start("order", 8, 2)
        await asyncio.sleep(2)
        await t.start("order", 8, 2)
        await t.start("one", 30)
        await asyncio.sleep(1)
        found = await t.twice(lambda: find_running_executions(t.leader, [whole, of_order, idle]))
        assert found.keys() == {whole, of_order}
        assert (found[whole].executions, found[whole].expected_end) == (3, None)
        assert found[of_order].executions == 2
        assert [each - t.now() for each in found[of_order].expected_end] == approx([5.4, 8.6], abs=0.25)
        with acting_as(Caller("bob", "default", "unknown", "token")):
            assert (await find_running_executions(t.leader, [of_order]))[of_order].expected_end is None


@virtual
async def test_eta_computations_are_rate_limited(tmp_path, monkeypatch):
    monkeypatch.setattr(eta, "expectations_at_once_max", 5)
    async with timed(tmp_path, PLANS) as t:
        await t.history("order", USUAL)
        ids = [await t.start("order", 8, 2) for _ in range(10)]
        await asyncio.sleep(1)
        await t.left(ids[0])
        reported = [(await t.leader.executions.get(id)).expected_end is not None for id in ids * 2]
        assert reported == ([True] * 5 + [False] * 5) * 2, "what was worked out is told again"
        await asyncio.sleep(1)
        assert await t.left(ids[-1]) is not None


async def test_the_least_recently_used_durations_are_evicted(monkeypatch):
    monkeypatch.setattr(duration_cache, "usual_bytes_max", 250)
    times = DurationCache(lambda: 0.0)
    a, b, last = (DurationKey("default", name, 1, b"") for name in "abc")
    for subject in (a, b, a, last):
        times.put(subject, CachedDurations(DurationStats(), 100, 1.0))
    assert (list(times.entries), times.bytes) == ([a, last], 200)


def test_the_eta_of_several_tasks_is_that_of_the_long_one_if_the_others_are_short():
    long, short = times_of(evenly(100, 200, 120)), times_of(evenly(1, 2, 120))
    assert eta.time_until_all_end([(long, 0.0), *[(short, 0.0)] * 9]) == approx((110, 190), abs=2.5)


def test_a_view_from_an_older_leader_without_etas_is_decoded():
    view = ExecutionView(
        id="x", workflow_id="w", workflow_version=1, status="running", created_at=0.0, started_at=None,
        finished_at=None, node_results={}, final_output=None, error=None, expected_end=(1.0, 2.0),
    )  # fmt: skip
    fields = msgspec.msgpack.decode(msgspec.msgpack.encode(view))
    earlier = fields[: ExecutionView.__struct_fields__.index("label") + 1]
    assert msgspec.convert(earlier, ExecutionView) == msgspec.structs.replace(view, expected_end=None)


@pytest.mark.parametrize(
    ("earliest", "latest", "text"),
    [
        ("04T14:05:10", "04T14:20:50", "14:05 to 14:20"),
        ("04T14:00:10", "04T14:00:50", "14:00:10 to 14:00:50"),
        ("04T15:00:10", "04T15:00:50", "about 15:00"),
        ("04T23:00:00", "05T23:00:00", "23:00 to 2027-01-05 23:00"),
        ("06T01:00:00", "06T02:00:00", "2027-01-06 01:00 to 02:00"),
    ],
)
def test_a_nearer_eta_is_shown_more_precisely(earliest, latest, text):
    now = datetime.fromisoformat("2027-01-04T14:00").astimezone()
    assert range_text(f"2027-01-{earliest}", f"2027-01-{latest}", now) == text
