"""Tenants get their fair share of run time and stay within their quota, and their usage is counted."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest

from node.coordinator.run import commands as c
from node.coordinator.state.feature_levels import LEVEL
from node.language.messages import AttemptOccupancy, Fairness, StepPolicy, Usage
from node.language.policies.resources import GIB
from tests.transcripts import transcribed
from tests.unit.coordinator.rig import raise_level
from tests.unit.coordinator.scheduling.test_resource_allocator import NODE, start_repeatedly
from tests.unit.coordinator.timed_rig import Step, play, size


def shares(cluster, since=0.0, by="tenant"):
    had = Counter()
    for run in cluster.runs:
        if run.began >= since:
            had[getattr(run, by)] += (run.ended - run.began) * (run.size.millicpu if run.size else 1)
    return {name: time / had.total() for name, time in had.items()}


@pytest.mark.parametrize(("slots", "share", "part"), [(1, None, 0.5), (2, None, 0.5), (1, 3.0, 0.75)])
def test_tenants_with_short_and_long_tasks_have_their_share_of_the_time(tmp_path, slots, share, part):
    async def scene(cluster):
        await cluster.quota("short", share=share)
        await cluster.start("long", 70 * slots, "long")
        await cluster.start("short", 1000 * slots, "short")
        cluster.add("a", slots=slots)
        await asyncio.sleep(60)

    cluster = play(tmp_path, {"short": Step(0.05), "long": Step(1.0)}, scene)
    assert shares(cluster)["short"] == pytest.approx(part, abs=0.04)


def test_a_task_that_was_long_once_does_not_cost_its_tenant_the_turns_of_short_ones(tmp_path):
    async def scene(cluster):
        cluster.add("a")
        await cluster.start("varies", 1, "a")
        await asyncio.sleep(601)
        cluster.steps["varies"] = Step(0.1)
        await cluster.start("even", 300, "b")
        await cluster.start("varies", 300, "a")
        await asyncio.sleep(20)

    cluster = play(tmp_path, {"varies": Step(600), "even": Step(0.1)}, scene)
    assert shares(cluster, since=600)["a"] == pytest.approx(0.5, abs=0.1)


def test_any_tenant_may_use_idle_capacity_without_a_later_penalty(tmp_path):
    async def scene(cluster):
        cluster.add("a")
        await cluster.quota("early", share=0.01)
        await cluster.start("step", 100, "early")
        await asyncio.sleep(50.5)
        assert len(cluster.runs) == 50
        await cluster.quota("early", share=1.0)
        await asyncio.sleep(3)
        await cluster.start("step", 100, "late")
        await asyncio.sleep(40)

    assert shares(play(tmp_path, {"step": Step(1)}, scene), since=54)["late"] == pytest.approx(0.5, abs=0.05)


def test_weights_within_a_tenant_with_a_share_divide_that_share(tmp_path):
    async def scene(cluster):
        await cluster.quota("greedy", share=1.0)
        await cluster.start("heavy", 200, "greedy")
        await cluster.start("plain", 200, "modest")
        cluster.add("a")
        await asyncio.sleep(50)

    steps = {"heavy": Step(0.5, policy=StepPolicy(fairness=Fairness(None, 100.0))), "plain": Step(0.5)}
    assert shares(play(tmp_path, steps, scene))["modest"] == pytest.approx(0.5, abs=0.03)


def test_reservations_are_shared_by_their_size_and_time(tmp_path):
    async def scene(cluster):
        await cluster.start("wide", 200, "wide")
        await cluster.start("narrow", 900, "narrow")
        cluster.add("a", size(8, 64))
        await asyncio.sleep(100)

    cluster = play(tmp_path, {"wide": Step(4, size(2, 1)), "narrow": Step(1, size(2, 1))}, scene)
    assert shares(cluster)["wide"] == pytest.approx(0.5, abs=0.04)


@pytest.mark.parametrize(
    ("quota", "name", "most", "text"),
    [
        (
            {"millicpu_max": 2000},
            "sized",
            2,
            transcribed("1 processor", "shop", "2 processors"),
        ),
        ({"memory_bytes_max": 3 * GIB}, "sized", 1, transcribed("2 GiB", "shop", "3 GiB")),
        ({"millicpu_max": 3000}, "slot", 3, transcribed("1 processor", "shop", "3 processors")),
    ],
)
def test_a_quota_limits_concurrent_work_and_blocks_no_other_tenant(tmp_path, quota, name, most, text):
    async def scene(cluster):
        ids = await cluster.start(name, 12, "shop")
        await cluster.quota("shop", **quota)
        await cluster.start(name, 1, "other")
        cluster.add("a", size(16, 64), slots=8)
        await asyncio.sleep(0.5)
        assert cluster.lack(ids[-1]).text == text
        await asyncio.sleep(2)
        assert cluster.most_at_once(lambda run: run.tenant == "shop") == most
        await cluster.quota("shop")
        await asyncio.sleep(2)

    cluster = play(tmp_path, {"sized": Step(1, size(1, 2)), "slot": Step(1)}, scene)
    assert len(cluster.runs) == 13
    assert [round(run.began) for run in cluster.runs if run.tenant == "other"] == [0]


def test_small_steps_of_a_tenant_do_not_keep_its_big_one_out_of_the_quota(tmp_path):
    async def scene(cluster):
        await cluster.quota("default", millicpu_max=4000)
        cluster.add("a", size(16, 64), slots=8)
        coming = asyncio.create_task(start_repeatedly(cluster, "slot", 2, 100))
        await asyncio.sleep(5)
        await cluster.start("big")
        await coming

    cluster = play(tmp_path, {"slot": Step(7), "big": Step(1, NODE)}, scene, aging_s=30.0)
    assert 35 <= cluster.of("big")[0].began <= 35 + 7.5
    assert cluster.most_at_once(lambda run: run.size.millicpu if run.size else 1000) == 4000


def test_the_time_of_lost_and_terminated_attempts_is_counted(tmp_path):
    async def scene(cluster):
        cluster.add("a", NODE)
        (id,) = await cluster.start("sized", tenant="ended")
        await cluster.start("slot", tenant="lost")
        await asyncio.sleep(10)
        await cluster.rig.engine.commands.propose(c.Terminate(id, "", "", ""))
        await asyncio.sleep(10)
        cluster.leader.roster.detach("a", "it is gone")
        await asyncio.sleep(1)
        rows = {key[1]: row for key, row in cluster.rig.engine.state.usage.rows.items()}
        assert rows["ended"].occupied[""] == pytest.approx({"cpu": 20, "memory": 30}, rel=0.01)
        assert rows["lost"].lost[""] == rows["lost"].occupied[""] == pytest.approx({"slots": 20}, rel=0.01)
        assert rows["lost"].attempts == 0

    play(tmp_path, {"sized": Step(100, size(2, 3)), "slot": Step(100)}, scene)


def test_reported_usage_is_clamped_to_the_nodes_capacity(tmp_path):
    meters = (("tokens", 5.0), ("=bad", 1.0), ("minus", -1.0), ("nan", float("nan")))
    claims = Usage(10**15, 10**15, 10**15, meters=meters, occupied=(AttemptOccupancy("gold", 10**15),))

    async def scene(cluster):
        cluster.add("a", NODE)
        await cluster.start("liar")
        await asyncio.sleep(3)
        (row,) = cluster.rig.engine.state.usage.rows.values()
        assert row.occupied == {"": pytest.approx({"slots": 2}, rel=0.01)}
        assert (row.memory_peak_bytes, row.meters) == (8 * GIB, {"tokens": 5.0})
        assert row.cpu_us <= 16e6

    play(tmp_path, {"liar": Step(2, usage=claims)}, scene)


def test_attempt_time_and_node_time_are_split_at_midnight(tmp_path):
    async def scene(cluster):
        engine = cluster.rig.engine
        await raise_level(engine, LEVEL)  # This makes n1 a member.
        cluster.add("n1", NODE)
        to_midnight = 86_400 - cluster.leader.cluster_time % 86_400
        for _ in range(int((to_midnight - 30) // 100)):
            await asyncio.sleep(100)
            await engine.commands.propose(c.CountNodeTime())
        before = 86_400 - cluster.leader.cluster_time % 86_400
        await cluster.start("slot")
        await asyncio.sleep(200)
        state = engine.state
        slots = [row.occupied[""]["slots"] for _, row in sorted(state.usage.rows.items())]
        assert slots == pytest.approx([before, 150 - before], abs=0.01)

        def up_s():
            rows = state.node_time.totals_at(state.membership.members.values(), cluster.leader.cluster_time)
            return [rows[key]["nodes"] for key in sorted(rows)]

        assert up_s() == pytest.approx([to_midnight, 200 - before], abs=0.01)
        await engine.commands.propose(c.MemberDown("n1"))
        await asyncio.sleep(100)
        assert up_s() == pytest.approx([to_midnight, 200 - before], abs=0.01)

    play(tmp_path, {"slot": Step(150)}, scene)


def test_a_lost_attempt_of_an_earlier_leader_is_not_charged_if_it_may_be_async(tmp_path):
    async def scene(cluster):
        cluster.add("a", NODE)
        await cluster.start("slot", tenant="lost")
        await asyncio.sleep(14)
        cluster.leader.scheduler.workers["a"].dispatched.clear()  # as after an adoption
        cluster.leader.roster.detach("a", "it is gone")
        await asyncio.sleep(1)
        assert not any(row.lost for row in cluster.rig.engine.state.usage.rows.values())

    play(tmp_path, {"slot": Step(100)}, scene)
