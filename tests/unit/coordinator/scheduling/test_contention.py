"""Capacity, quotas and fair shares in combination: no task is lost or starved, and no tenant exceeds its share."""

from __future__ import annotations

import asyncio
import os
import random
from collections import Counter
from contextlib import suppress

import pytest

from node.coordinator.leader.proposer import CommitReceipt
from node.coordinator.leader.scheduling import resource_allocator, scheduler
from node.coordinator.leader.workers.takeover import TakeOver
from node.coordinator.run import commands as c
from node.coordinator.state.invariants import check_invariants
from node.coordinator.state.limits import Limits
from node.errors import ThaiyyalError
from node.language.messages import Fairness, StepPolicy
from node.language.policies.resources import GIB
from node.worker.messages import AttemptLoss, TaskOutcome
from tests.unit.coordinator.scheduling.test_resource_allocator import NODE
from tests.unit.coordinator.scheduling.test_tenant_shares import shares
from tests.unit.coordinator.timed_rig import Node, Step, play, size

pytestmark = pytest.mark.shard("failover")


@pytest.mark.parametrize("kept", ["node", "quota"])
@pytest.mark.parametrize("how", ["terminated", "overdue"])
def test_a_reservation_is_released_at_once_when_its_step_stops_waiting(tmp_path, kept, how):
    async def scene(cluster):
        cluster.add("a", NODE if kept == "node" else size(16, 64))
        await cluster.quota("default", millicpu_max=4000 if kept == "quota" else None)
        await cluster.start("endless")
        (whole,) = await cluster.start("whole")
        await asyncio.sleep(40)
        await cluster.start("small")
        await asyncio.sleep(10)
        if how == "terminated":
            await cluster.rig.engine.commands.propose(c.Terminate(whole, "", "", ""))
        await asyncio.sleep(10)

    steps = {
        "endless": Step(1000, size(1, 1)),
        "whole": Step(1, NODE, policy=StepPolicy(schedule_to_start_s=50 if how == "overdue" else None)),
        "small": Step(1, size(1, 1) if kept == "node" else None),
    }
    assert [round(run.began) for run in play(tmp_path, steps, scene, aging_s=30.0).of("small")] == [50]


@pytest.mark.parametrize("effect", ["read", "write"])
@pytest.mark.parametrize(("urgent", "other"), [("sized", "slot"), ("slot", "sized")])
def test_quota_goes_to_the_more_urgent_step_whether_or_not_it_declares_resources(
    tmp_path, urgent, other, effect
):
    async def scene(cluster):
        await cluster.quota("default", millicpu_max=2000)
        cluster.add("a", size(16, 64), slots=8)
        await cluster.start(other, 100)
        await asyncio.sleep(0.5)
        await cluster.start(urgent, 6, priority=9)
        await asyncio.sleep(20)

    steps = {"sized": Step(1, size(1, 1), effect), "slot": Step(1, None, effect)}
    cluster = play(tmp_path, steps, scene, limits=Limits(write_window=1))
    assert [run.began < 6.5 for run in cluster.of(urgent)] == [True] * 6
    assert cluster.most_at_once(lambda run: 1) == 2


def test_an_unschedulable_step_leaves_the_quota_to_steps_that_declare_resources(tmp_path):
    async def scene(cluster):
        await cluster.quota("default", millicpu_max=1000)
        cluster.add("a", NODE)
        await cluster.start("nowhere", priority=9)
        await cluster.start("sized", 3)
        await asyncio.sleep(4)

    steps = {"sized": Step(1, size(1, 1)), "nowhere": Step(1, policy=StepPolicy(labels={"zone": "none"}))}
    assert len(play(tmp_path, steps, scene).runs) == 3


@pytest.mark.parametrize("asked", [None, size(4, 1)], ids=["slot", "sized"])
def test_an_old_backlog_of_long_tasks_has_no_more_than_its_share(tmp_path, asked):
    async def scene(cluster):
        await cluster.start("long", 100, "long")
        await asyncio.sleep(400)
        await cluster.start("short", 700, "short")
        cluster.add("a", NODE)
        await asyncio.sleep(50)

    cluster = play(tmp_path, {"short": Step(0.05, asked), "long": Step(1.0, asked)}, scene)
    assert shares(cluster)["short"] == pytest.approx(0.5, abs=0.06)


def test_aged_steps_of_many_workflows_do_not_take_all_nodes_from_urgent_steps(tmp_path):
    async def scene(cluster):
        for name in old:
            await cluster.start(name, 5, priority=0)
        await asyncio.sleep(400)
        await cluster.start("urgent", 200, priority=9)
        for number in range(10):
            cluster.add(f"n{number}", NODE)
            await asyncio.sleep(0.1)
        await asyncio.sleep(15)

    old = {f"old{number}": Step(1, NODE) for number in range(30)}
    cluster = play(tmp_path, {**old, "urgent": Step(1, NODE)}, scene)
    assert 0.65 <= shares(cluster, by="workflow")["urgent"] <= 0.8


def test_workflow_weights_cannot_override_a_configured_tenant_share(tmp_path):
    async def scene(cluster):
        await cluster.start("heavy", 200, "greedy")
        await cluster.start("plain", 200, "shop")
        await cluster.quota("shop", share=3.0)
        cluster.add("a")
        await asyncio.sleep(50)

    steps = {"heavy": Step(0.5, policy=StepPolicy(fairness=Fairness(None, 100.0))), "plain": Step(0.5)}
    assert shares(play(tmp_path, steps, scene))["shop"] == pytest.approx(0.75, abs=0.03)


def test_long_steps_that_ran_without_contention_are_not_charged_to_their_tenant(tmp_path):
    async def scene(cluster):
        cluster.add("a", size(40, 64))
        await cluster.start("step", 1, "b")
        await cluster.start("batch", 40, "a")
        await asyncio.sleep(1000)
        await cluster.start("step", 100, "b")
        await cluster.start("step", 100, "a")
        await asyncio.sleep(50)

    cluster = play(tmp_path, {"batch": Step(50, size(1, 1)), "step": Step(1, size(40, 1))}, scene)
    assert shares(cluster, since=1000).get("a") == pytest.approx(0.5, abs=0.05)


class Crashing(Node):
    """A node whose runners die when a task of the workflow `crashes` ends or is stopped."""

    def _end(self, key, is_stopped):
        if self._cluster.names[self._ends[key][1].task.plan_hash] != "crashes":
            return super()._end(key, is_stopped)
        del self._ends[key]
        lost = TaskOutcome(*key, None, AttemptLoss("runner_died", "it was killed", True, True))
        return self._cluster.leader.reports.handle_outcomes(self.id, [lost])


def add_crashing(cluster):
    cluster.add("a", NODE)
    cluster.leader.scheduler.workers["a"].sink = Crashing(cluster, "a", 1)


def test_steps_that_crash_their_runner_are_charged_to_their_share(tmp_path):
    async def scene(cluster):
        await cluster.start("crashes", 100, "a")
        await cluster.start("step", 100, "b")
        add_crashing(cluster)
        await asyncio.sleep(100)

    cluster = play(tmp_path, {"crashes": Step(5, NODE), "step": Step(1, NODE)}, scene)
    assert len(cluster.runs) == pytest.approx(50, abs=6)


@pytest.mark.parametrize("how", ["runner", "node"])
def test_a_terminated_step_counts_once_also_when_it_is_lost(tmp_path, how):
    async def scene(cluster):
        add_crashing(cluster)
        if how == "node":
            cluster.leader.scheduler.workers["a"].sink.cancel = lambda *key, gently: None
        (id,) = await cluster.start("crashes")
        await asyncio.sleep(10)
        await cluster.rig.engine.commands.propose(c.Terminate(id, "", "", ""))
        await asyncio.sleep(0.01)
        cluster.leader.roster.detach("a", "it is gone")
        await asyncio.sleep(1)
        rows = cluster.rig.engine.state.usage.rows.values()
        assert [row.lost[""]["cpu"] for row in rows] == [pytest.approx(40, rel=0.01)]

    play(tmp_path, {"crashes": Step(100, NODE)}, scene)


def test_a_tenant_accumulates_no_credit_while_its_quota_limits_it(tmp_path):
    async def scene(cluster):
        await cluster.quota("bounded", millicpu_max=1000)
        await cluster.start("step", 200, "bounded")
        await cluster.start("step", 400, "free")
        cluster.add("a", size(8, 64))
        await asyncio.sleep(30.5)
        await cluster.quota("bounded")
        await asyncio.sleep(20)

    cluster = play(tmp_path, {"step": Step(1, size(1, 1))}, scene)
    assert shares(cluster, since=30.5).get("free") == pytest.approx(0.5, abs=0.05)


@pytest.mark.parametrize(("urgent", "old"), [("sized", "slot"), ("slot", "sized")])
def test_aged_steps_get_part_of_a_quota_that_urgent_steps_of_the_other_kind_fill(tmp_path, urgent, old):
    async def scene(cluster):
        await cluster.quota("default", millicpu_max=1000)
        await cluster.start(old, 5, priority=0)
        await cluster.start(urgent, 60, priority=9)
        cluster.add("a", NODE)
        await asyncio.sleep(52)

    cluster = play(tmp_path, {"sized": Step(1, size(1, 1)), "slot": Step(1)}, scene, aging_s=30.0)
    assert [run.began >= 29.5 for run in cluster.of(old)] == [True] * 5


def test_the_cost_of_a_scheduling_pass_is_not_lanes_times_dispatches(tmp_path, monkeypatch):
    ranked, most, rank = Counter(), scheduler.SIZED_AT_ONCE, resource_allocator.Lane.rank

    async def scene(cluster):
        for name in steps:
            await cluster.start(name)
        waits = cluster.leader.scheduler
        monkeypatch.setattr(
            resource_allocator.Lane, "rank", lambda *given: ranked.update(["all"]) or rank(*given)
        )
        cluster.add("a", size(300, 300))
        await asyncio.sleep(0)
        assert waits.running == most
        await asyncio.sleep(1)
        assert waits.running == 300

    steps = {f"step{number}": Step(10, size(1, 1)) for number in range(300)}
    play(tmp_path, steps, scene)
    assert ranked.total() < 300 * 50


def check(waits):
    """Assert that reservations and quota claims match the assigned tasks, and that no worker is over capacity."""
    out = {}
    for worker in waits.workers.values():
        has = {**worker.running, **{key: asked.ready for key, asked in worker.reserved.items()}}
        assert set(worker.holding) == {key for key, ready in has.items() if ready.program.resources[0]}
        assert min(worker.free_resources.values()) >= 0
        out |= has
    assert set(waits.quotas.claims) <= set(out)
    for key, ready in out.items():
        most = waits.quotas.limits.get(ready.execution.tenant)
        if most is not None and (ready.program.resources[0] or most.millicpu < float("inf")):
            assert key in waits.quotas.claims
    assert set(waits.assignments.charged) <= set(out)


def is_prefetch_held_back(waits):
    """Return whether a write waits while all slots are taken. Tasks behind it are then not prefetched."""
    has_write = any(waits.waiting(key).program.writes[0] for key in waits.waiting_keys())
    workers = [each for each in waits.workers.values() if each.free > 0]
    return has_write and all(len(each.in_slots) >= each.slots for each in workers)


@pytest.mark.parametrize("seed", [*range(100 if os.environ.get("THAIYYAL_SOAK") else 2), 236, 251, 256])
def test_random_operations_leak_nothing_and_leave_no_runnable_task_waiting(tmp_path, seed):
    rng, tenants, ids = random.Random(seed), ("a", "b", "c"), []
    steps = {
        f"step{number}": Step(
            rng.choice([0.3, 2, 9, 40]),
            rng.choice([None, None, size(0.5, 1), size(1, 3), size(3, 2), NODE, size(1, 1, gpu=1)]),
            rng.choice(["read", "write"]),
            StepPolicy(queue=rng.choice(["default", "other"]), priority=rng.choice([None, 9])),
            max_gib=4,
            needs_gib=rng.choice([0, 0, 2]),
        )
        for number in range(8)
    }

    async def act(cluster, number):
        leader, propose, draw = cluster.leader, cluster.rig.engine.commands.propose, rng.random()
        nodes, live = sorted(leader.scheduler.workers), [id for id in ids if id in leader.state.executions]
        if draw < 0.35 or not live:
            ids.extend(await cluster.start(rng.choice(list(steps)), rng.randint(1, 3), rng.choice(tenants)))
        elif draw < 0.65:
            await propose(rng.choice([c.Terminate, c.Pause, c.Resume])(rng.choice(live), "", "", ""))
        elif draw < 0.8:
            cpu, memory = rng.choice([None, 1000, 4000]), rng.choice([None, 4 * GIB, 8 * GIB])
            share = rng.choice([None, None, 2.0])
            await cluster.quota(rng.choice(tenants), millicpu_max=cpu, memory_bytes_max=memory, share=share)
        elif draw < 0.86:
            await propose(c.PauseQueue("other", rng.random() < 0.4, "", ""))
        elif len(nodes) < 2:
            offer = rng.choice([NODE, size(4, 8, gpu=1)])
            cluster.add(f"w{number}x", offer, slots=2, preemptible=rng.choice(["true", "no", "no"]))
        elif draw < 0.93:
            leader.roster.set_capacity(rng.choice(nodes), rng.choice([0, 1000]))
        else:
            leader.roster.detach(rng.choice(nodes), "it is gone")

    async def scene(cluster):
        leader, propose, waits = cluster.leader, cluster.rig.engine.commands.propose, cluster.leader.scheduler
        for number in range(120):
            with suppress(ThaiyyalError):
                await act(cluster, number)
            if rng.random() < 0.6:
                await asyncio.sleep(rng.choice([0.257, 3.131]))
                check(waits)
                now, at = leader.cluster_time, asyncio.get_running_loop().time()
                if all(at - run.ended > 0.11 for run in cluster.runs[-1:]):
                    assert waits.assign_sized(now, at=at) == ([], [])
                    assert is_prefetch_held_back(waits) or waits.assign(now, at=at) == ([], [])
        cluster.add("last", size(8, 16, gpu=2), slots=4)
        if leader.state.paused_queues:
            await propose(c.PauseQueue("other", False, "", ""))
        for tenant in tenants:
            await cluster.quota(tenant, millicpu_max=4000)
        for id in ids:
            with suppress(ThaiyyalError):
                await propose(c.Resume(id, "", "", ""))
        for _ in range(600):
            await asyncio.sleep(10 * bool(leader.state.executions))
        check(waits)
        check_invariants(leader.state)
        assert (len(waits), waits.running, waits.quotas.claims) == (0, 0, {})

    play(tmp_path, steps, scene, aging_s=10.0, limits=Limits(write_window=rng.choice([1, 64])))


@pytest.mark.parametrize("asked", [None, size(4, 1)], ids=["slot", "sized"])
def test_a_tenant_accumulates_no_credit_from_an_unschedulable_step(tmp_path, asked):
    async def scene(cluster):
        cluster.add("a", NODE)
        await cluster.start("nowhere", 1, "patient")
        await cluster.start("step", 200, "busy")
        await asyncio.sleep(100.5)
        await cluster.start("step", 100, "patient")
        await asyncio.sleep(60)

    steps = {"step": Step(1, asked), "nowhere": Step(1, asked, policy=StepPolicy(labels={"zone": "none"}))}
    assert shares(play(tmp_path, steps, scene), since=100.5).get("busy") == pytest.approx(0.5, abs=0.08)


def test_a_new_user_of_a_scarce_resource_is_not_charged_for_usage_on_other_nodes(tmp_path):
    async def scene(cluster):
        cluster.add("gpu", size(1, 1, gpu=1))
        cluster.add("wide", size(32, 32))
        await cluster.start("train", 100, "early")
        await cluster.start("crunch", 100, "other")
        await asyncio.sleep(20.5)
        await cluster.start("train", 50, "late")
        await asyncio.sleep(20)

    cluster = play(tmp_path, {"train": Step(1, size(1, 1, gpu=1)), "crunch": Step(1, size(32, 1))}, scene)
    assert sum(run.tenant == "late" for run in cluster.runs) >= 8


def test_tenants_with_many_workflows_have_their_share_of_the_time(tmp_path):
    async def scene(cluster):
        for name in steps:
            await cluster.start(name, 20 if name.startswith("short") else 2, name.rstrip("0123456789"))
        cluster.add("a", size(16, 64))
        await asyncio.sleep(120.1)

    steps = {f"short{number}": Step(2, size(1, 1)) for number in range(90)}
    steps |= {f"long{number}": Step(20, size(1, 1)) for number in range(90)}
    assert shares(play(tmp_path, steps, scene))["short"] == pytest.approx(0.5, abs=0.08)


def test_a_new_leader_grants_no_quota_until_it_knows_the_tenants_usage(tmp_path):
    async def scene(cluster):
        leader = cluster.leader
        await cluster.quota("shop", millicpu_max=2000)
        cluster.add("a", NODE)
        running = [(id, 0, (), 1) for id in await cluster.start("step", 2, "shop")]
        node = leader.scheduler.workers["a"].sink
        leader.roster.forget("a")
        leader.recovery.begin_takeover = lambda: TakeOver(["a"])
        leader.lead(leader.proposer._log)
        cluster.add("b", NODE)
        await cluster.start("step", 2, "shop")
        await cluster.start("step", 1, "other")
        await asyncio.sleep(1)
        leader.roster.attach("a", node, capacity=0)
        leader.recovery.adopt("a", running, [])
        leader.recovery.takeover.record_report("a", continuous=True)
        leader.recovery.decide_takeover(CommitReceipt(lambda: None))
        await asyncio.sleep(30)

    cluster = play(tmp_path, {"step": Step(10, size(1, 1))}, scene)
    began = sorted((round(run.began), run.tenant) for run in cluster.runs)
    assert began == [(0, "other"), (0, "shop"), (0, "shop"), (10, "shop"), (10, "shop")]


def test_steps_with_resources_open_no_breaker_by_taking_long(tmp_path):
    async def scene(cluster):
        cluster.add("a", size(20, 64))
        await cluster.start("train", 100)
        await asyncio.sleep(101)

    assert len(play(tmp_path, {"train": Step(20, size(1, 1))}, scene).runs) == 100


def test_a_dispatch_does_not_rerank_all_tenants_with_quotas(tmp_path, monkeypatch):
    ranked, rank = Counter(), resource_allocator.Lane.rank

    async def scene(cluster):
        for number in range(100):
            await cluster.quota(f"t{number}", millicpu_max=2000)
        for number in range(100):
            await cluster.start("step", 3, f"t{number}")
        monkeypatch.setattr(
            resource_allocator.Lane, "rank", lambda *given: ranked.update(["all"]) or rank(*given)
        )
        cluster.add("a", slots=200)
        await asyncio.sleep(1)
        assert cluster.leader.scheduler.running == 200

    play(tmp_path, {"step": Step(10)}, scene)
    assert ranked.total() < 200 * 10
