"""Tests a leader with workers in several regions: drains, drills, `why`, and cross-region wait time."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from node.api.responses.render import execution_json
from node.cluster.rpc.queries import Mutation, response_decoder
from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.coordinator.state.limits import Limits
from node.features.executions.explanations.why import explain_execution
from node.features.queues.queries import GetQueueDemand, ListQueues, SetQueuePaused
from node.features.regions import state as rows
from node.features.regions.rows import RegionTables
from node.features.regions.scheduling import region_latency
from node.features.regions.scheduling.placer import region_placer
from node.features.regions.scheduling.region_latency import region_wait_in
from node.features.triggers.message_triggers.leader_state import ConsumerRequirements, eligible_nodes
from node.language import codec
from node.language.messages import REGION_WAIT_METER, ControlPlan, Task, Usage
from node.language.policies.policy import parse_policy
from node.language.policies.regions import REGION
from raft.errors import Overloaded
from tests.features.regions.drill_rig import PLANS as DRILL_PLANS
from tests.features.regions.drill_rig import drill_cluster
from tests.transcripts import transcribed
from tests.unit.coordinator import dispatch_rig
from tests.unit.coordinator.dispatch_rig import Cluster, cluster_of, stay_running, virtual
from tests.unit.coordinator.plans import Seg, chain, done, make_plan, spawns, waits

EAST = parse_policy({"region": "us-east"})
PLANS = {
    "read": chain(1),
    "write": chain(1, effect="write"),
    "east": chain(1, policy=EAST),
    "east write": chain(1, effect="write", policy=EAST),
    "slip": chain(1, policy=parse_policy({"region": "us-est"})),
    "in time": chain(1, policy=parse_policy({"region": "mars", "schedule_to_start_s": 1})),
    "wish": chain(1, policy=parse_policy({"prefer": ["us-east"]})),
    "wished write": chain(1, effect="write", policy=parse_policy({"prefer": ["us-east"]})),
}
COMMIT_S = 0.04
"""A packet takes as long as a commit in the rig, so a task's round trip is twice this."""


class FakeLatencies:
    """The latencies that a voter in eu-west would measure."""

    region = "eu-west"
    is_spread = True

    def to_region(self, region: str) -> float:
        return 0.0 if region == self.region else 2 * COMMIT_S

    def way_s(self) -> float:
        return COMMIT_S


@contextlib.asynccontextmanager
async def spread(
    directory: Path, plans: dict[str, ControlPlan] = PLANS, **how: Any
) -> AsyncIterator[Cluster]:
    """Voters v1 and v2 in eu-west, of which the first leads, and the worker `east` in us-east."""
    async with cluster_of(directory, plans, voters=2, **how) as cluster:
        cluster.add_worker("east", labels={REGION: "us-east"}, connected=False)
        await cluster.admit("east")
        for id, node in cluster.nodes.items():
            region_placer(node.coordinator.leader.placement).latencies = FakeLatencies()
            node.info = replace(node.info, labels={REGION: "eu-west"})
            node.restart()
            cluster.connect(id)
        cluster.connect("east")
        for leader in ("v2", "v1"):
            cluster.elect(leader)
            await asyncio.sleep(0.1)
        await cluster.until(lambda: all(cluster.remote.status_of(id) == "up" for id in cluster.all()))
        await cluster.coordinator.cluster.raise_level()
        yield cluster


async def started(cluster: Cluster, plan: str) -> str:
    id = await cluster.start(plan)
    await asyncio.sleep(0.1)
    return id


async def why(cluster: Cluster, id: str) -> Any:
    [reason] = (await explain_execution(cluster.coordinator, id)).reasons
    assert REGION not in repr(reason)
    return reason


async def as_sent(cluster: Cluster, question: Any) -> tuple[list[int], Any]:
    """Return the number of encoded fields of each view in the response, and the response as a peer decodes it."""
    in_doubt = [False] if isinstance(question, Mutation) else []
    sent = msgpack.encode(await question.execute(cluster.coordinator, *in_doubt))
    return [len(view) for view in msgpack.decode(sent)], response_decoder(type(question))(sent)


def finish(cluster: Cluster, name: str) -> None:
    pool = cluster.all()[name].pool
    for key in list(pool.frames):
        pool.finish(key, done(PLANS["read"], 0))


@virtual
async def test_a_step_waits_for_its_region_while_other_nodes_are_free_and_why_says_so(tmp_path: Path) -> None:
    async with spread(tmp_path, behave=stay_running) as cluster:
        ids = [await started(cluster, "east") for _ in range(11)]
        assert [cluster.where(id) for id in ids] == [["east"]] * 10 + [[]]
        reason = await why(cluster, ids[-1])
        assert (reason.code, reason.detail["region"]) == ("workers_full", "us-east")
        assert reason.text == transcribed("us-east")
        assert "--region us-east" in reason.to_change

        leader = cluster.coordinator.leader
        for question in (ListQueues(), GetQueueDemand(), SetQueuePaused("other")):
            _, views = await as_sent(cluster, question)
            assert [view.by_region for view in views if view.name == "default"] == [{"us-east": 1}]
        [shown] = cluster.remote.stats()["waiting_reasons"]
        assert (shown["labels"], shown["region"], region_placer(leader.placement).waiting_for("us-east")) == (
            {},
            "us-east",
            1,
        )
        assert cluster.where(await started(cluster, "wish")) in (["v1"], ["v2"])


@virtual
async def test_why_lists_the_known_regions_and_names_an_unreachable_one(tmp_path: Path) -> None:
    async with spread(tmp_path, behave=stay_running) as cluster:
        reason = await why(cluster, await started(cluster, "slip"))
        assert (reason.code, reason.detail["regions"]) == ("no_region", ["eu-west", "us-east"])
        assert reason.to_change == transcribed("us-east")
        late = await cluster.ended(await cluster.start("in time"))
        assert late.error.message == transcribed("default", "mars")

        write = await started(cluster, "east write")
        cluster.workers["east"].restart()
        assert (await cluster.ended(write)).error.code == "outcome_unknown"
        id = await started(cluster, "east")
        assert (await why(cluster, id)).code == "region_away"
        cluster.connect("east")
        await cluster.until(lambda: cluster.where(id) == ["east"])


@virtual
async def test_a_drained_region_finishes_its_tasks_and_gets_no_more_under_any_leader(tmp_path: Path) -> None:
    async with spread(tmp_path, behave=stay_running) as cluster:
        running = await started(cluster, "east")
        await cluster.coordinator.commands.propose(rows.DrainRegion("us-east", True, "ada"))
        required = await started(cluster, "east")
        for leader in ("v1", "v2"):
            if leader != cluster.leader:
                cluster.elect(leader)
            await asyncio.sleep(1)
            assert cluster.where(await started(cluster, "wish")) in (["v1"], ["v2"])
            reason = await why(cluster, required)
            assert (reason.code, "drained by ada" in reason.text) == ("region_drained", True)
            assert reason.to_change == transcribed("us-east")
        finish(cluster, "east")
        assert (await cluster.ended(running)).status == "completed"
        await cluster.coordinator.commands.propose(rows.DrainRegion("us-east", False, "ada"))
        await asyncio.sleep(0.01)
        assert cluster.where(required) == ["east"]


@virtual
async def test_trigger_consumers_leave_a_drained_region(tmp_path: Path) -> None:
    async with spread(tmp_path) as cluster:
        leader, needs = cluster.coordinator, ConsumerRequirements("default", "acme==1", "default", (), ())
        workers = leader.leader.scheduler.workers
        workers["east"].packages = workers["v2"].packages = {"acme==1": ""}
        assert eligible_nodes(leader, needs) == ("east", "v2")
        await leader.commands.propose(rows.DrainRegion("us-east", True, ""))
        assert eligible_nodes(leader, needs) == ("v2",)


async def drill(cluster: Cluster) -> None:
    await cluster.coordinator.commands.propose(
        rows.StartDrill("us-east", 60.0, "ada", "v1", ("v1", "v2"), (), "once")
    )


@pytest.mark.parametrize("write_window", [64, 0])
@virtual
async def test_a_drill_keeps_writes_out_of_its_region_also_those_that_waited(tmp_path, write_window) -> None:
    async with spread(tmp_path, behave=stay_running, limits=Limits(write_window=write_window)) as cluster:
        for _ in range(10):
            await cluster.start("east")
        waiting = await started(cluster, "east write")
        await drill(cluster)
        finish(cluster, "east")
        assert cluster.where(await started(cluster, "east")) == ["east"], "reads go on"
        assert cluster.where(await started(cluster, "wished write")) in (["v1"], ["v2"])
        reason = await why(cluster, waiting)
        assert (reason.code, "drill us-east --end" in reason.to_change) == ("region_drill", True)

        await cluster.coordinator.commands.propose(rows.SetDrillWritePause(1, "ending"))
        held = await started(cluster, "write")
        assert (await why(cluster, held)).text == transcribed()
        await cluster.coordinator.commands.propose(rows.EndRegionIsolation(1, "called_off", "enough"))
        if RegionTables(cluster.coordinator.state).drill is not None:
            await cluster.coordinator.commands.propose(rows.EndDrill(1, ()))
        await cluster.until(lambda: cluster.where(waiting) == ["east"] and cluster.where(held))


@pytest.mark.parametrize("is_drill", [True, False])
@virtual
async def test_members_that_are_silent_for_a_drill_leave_no_write_in_doubt(tmp_path, is_drill) -> None:
    async with spread(tmp_path, behave=stay_running) as cluster:
        for _ in range(10):
            await cluster.start("east")
        waiting = await started(cluster, "east write")
        if is_drill:
            await drill(cluster)
            await cluster.coordinator.commands.propose(rows.IsolateRegion(1))
        cluster.workers["east"].stop()
        cluster.elect("v2")
        await asyncio.sleep(5)
        assert (await cluster.coordinator.executions.get(waiting)).status == (
            "queued" if is_drill else "failed"
        )


@virtual
async def test_a_write_whose_outcome_is_slow_to_commit_does_not_run_twice_for_a_drill(tmp_path: Path) -> None:
    async with drill_cluster(tmp_path) as world:
        world.stays.add(DRILL_PLANS["wish"].hash)
        id, propose = await world.start("wish"), world.propose

        def congested(node: str, entry: bytes) -> Any:
            if id.encode() in entry:
                raise Overloaded("too much is under way", limit="proposals", retry_after_s=0.1)
            return propose(node, entry)

        await world.drill("us")
        await asyncio.sleep(1.05)
        world.propose, pool = congested, world.all()[world.where(id)[0]].pool
        pool.finish(next(iter(pool.frames)), done(DRILL_PLANS["wish"], 0))
        await asyncio.sleep(3)
        world.propose = propose
        world.stays.clear()
        world.elect("eu2")
        assert (await world.ended(id, 120.0)).status == "completed"
        assert list(world.starts().values()) == [1]
        assert (await world.report()).silent_at is not None


# ---- cross-region wait time

TEN = chain(10)
WAITED_FOR = {
    "ten commits": (TEN, 10),
    "two tasks far away": (chain(2, policy=EAST), 2 * 3),
    "the longest of three branches": (
        make_plan(
            [
                Seg(),
                Seg(after=[0]),
                Seg(after=[0], policy=EAST),
                Seg(after=[0]),
                Seg(after=[2]),
                Seg(after=[1, 3, 4]),
            ]
        ),
        1 + 3 + 1 + 1,
    ),
    "a wait": (make_plan([Seg(effect="wait")]), 2),
    "rounds, two abreast": (make_plan([Seg(body=1), Seg(scope=1), Seg(scope=1, after=[1])]), 1 + 3 * 2 + 1),
}


def behaving(*plans: ControlPlan, child: str = "") -> Any:
    def behave(task: Task) -> Any:
        [plan] = [each for each in plans if each.hash == task.plan_hash]
        segment = plan.segments[task.segment]
        live = [edge.index for edge in plan.edges if edge.source_segment == task.segment]
        result = done(plan, task.segment, live=live)
        if task.resume is None and segment.effect == "wait":
            result = waits(plan, task.segment, duration_s=5.0)
            if child:
                result = waits(plan, task.segment, "child", data=codec.encode({"workflow_id": child}))
        elif task.resume is None and segment.body is not None:
            result = spawns(plan, task.segment, [b"\x01"] * 6, at_once=2)
        return replace(result, timings={}, usage=Usage(1, meters=(("sms", 1.0), (REGION_WAIT_METER, 5e6))))

    return behave


async def waited_s(cluster: Cluster, id: str) -> float:
    return float(json.loads(execution_json(await cluster.ended(id)))["waited_for_regions_s"])


@pytest.mark.parametrize("name", WAITED_FOR)
@virtual
async def test_an_execution_reports_the_region_latency_along_its_longest_path(
    tmp_path, monkeypatch, name
) -> None:
    plan, commits = WAITED_FOR[name]
    async with spread(tmp_path, {"plan": plan}, behave=behaving(plan)) as cluster:
        monkeypatch.setattr(dispatch_rig, "LATENCY_S", COMMIT_S)
        assert await waited_s(cluster, await cluster.start()) == pytest.approx(commits * COMMIT_S, rel=0.01)


@pytest.mark.parametrize("is_spread", [True, False])
@virtual
async def test_only_new_entries_of_a_long_journal_are_read(tmp_path, monkeypatch, is_spread) -> None:
    monkeypatch.setattr(FakeLatencies, "is_spread", is_spread)
    plan, _ = WAITED_FOR["rounds, two abreast"]
    async with spread(tmp_path, {"plan": plan}, behave=behaving(plan)) as cluster:
        monkeypatch.setattr(dispatch_rig, "LATENCY_S", COMMIT_S)
        id = await cluster.start()
        x = cluster.coordinator.state.executions[id]
        await cluster.ended(id)
    parts = [replace(x, journal=x.journal[:length]) for length in range(2, len(x.journal) + 1)]
    whole = [region_latency.total_region_wait_us(part, plan) for part in parts]
    assert bool(whole[-1]) == is_spread
    monkeypatch.setattr(region_latency, "_LONG_JOURNAL", 1)
    assert [region_latency.total_region_wait_us(part, plan) for part in parts[::-1] + parts] == whole[
        ::-1
    ] + whole
    x.journal[:-1] = [None] * (len(x.journal) - 1)
    assert region_latency.total_region_wait_us(x, plan) == whole[-1]


@virtual
async def test_summarized_iterations_and_grants_count_toward_the_wait(
    tmp_path: Path, monkeypatch: Any
) -> None:
    (loop, commits), write = WAITED_FOR["rounds, two abreast"], PLANS["write"]
    limits = Limits(journal_max=20, write_window=0)
    plans = {"loop": loop, "write": write}
    async with spread(tmp_path, plans, behave=behaving(loop, write), limits=limits) as cluster:
        monkeypatch.setattr(dispatch_rig, "LATENCY_S", COMMIT_S)
        assert await waited_s(cluster, await cluster.start("loop")) == pytest.approx(commits * COMMIT_S)
        assert await waited_s(cluster, await cluster.start("write")) == pytest.approx(2 * COMMIT_S, rel=0.01)


@virtual
async def test_the_wait_of_a_parent_includes_that_of_its_child(tmp_path: Path, monkeypatch: Any) -> None:
    parent = WAITED_FOR["a wait"][0]
    plans = {"plan": parent, "ten": TEN}
    async with spread(tmp_path, plans, behave=behaving(parent, TEN, child="ten")) as cluster:
        await cluster.coordinator.workflows.register(workflow_id="ten", payload=b"ten")
        monkeypatch.setattr(dispatch_rig, "LATENCY_S", COMMIT_S)
        assert await waited_s(cluster, await cluster.start()) == pytest.approx(12 * COMMIT_S, rel=0.01)


@virtual
async def test_the_wait_outlives_a_leader_is_alike_on_replicas_and_is_no_meter(tmp_path, monkeypatch) -> None:
    async with spread(tmp_path, {"plan": TEN}, behave=behaving(TEN)) as cluster:
        monkeypatch.setattr(dispatch_rig, "LATENCY_S", COMMIT_S)
        id = await cluster.start()
        await asyncio.sleep(5.5 * COMMIT_S)
        live = [node.coordinator.state.executions[id] for node in cluster.nodes.values()]
        [so_far] = {
            region_wait_in(view_of(x, TEN, nobody_runs, meters=cluster.coordinator.executions.meters).usage)
            for x in live
        }
        assert 0 < so_far < 10 * COMMIT_S * 1e6
        cluster.elect("v2")
        assert await waited_s(cluster, id) == pytest.approx(10 * COMMIT_S, rel=0.01)
        shown = json.loads(execution_json(await cluster.coordinator.executions.get(id, steps=True)))
        assert shown["usage"]["meters"] == {"sms": 10}
        assert [row.meters for row in cluster.coordinator.state.usage.rows.values()] == [{"sms": 10}]
        assert "usage" not in json.loads(execution_json(await cluster.coordinator.executions.get(id)))


@virtual
async def test_without_regions_no_wait_is_reported_whatever_a_runner_claims(tmp_path: Path) -> None:
    async with cluster_of(tmp_path, {"plan": TEN}, workers=("w1",), behave=behaving(TEN)) as cluster:
        await cluster.coordinator.cluster.raise_level()
        view = await cluster.ended(await cluster.start())
        assert (view.usage, b"regions" in execution_json(view)) == (None, False)
        assert cluster.coordinator.leader.scheduler.selector is None
        await asyncio.sleep(1)
        for question, fields in ((SetQueuePaused("default"), 11), (ListQueues(), 11), (GetQueueDemand(), 9)):
            counts, views = await as_sent(cluster, question)
            assert (set(counts), views[0].by_region) == ({fields}, {})
