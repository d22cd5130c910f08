"""Draining a node with a deadline: which tasks move to other nodes, when, and at what cost."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from node.coordinator.leader.workers.drain_deadlines import ends_in_time
from node.coordinator.state.limits import Limits
from node.worker.messages import AttemptLoss
from node.worker.task_protocol import CancelAttempts, GiveUp
from tests.unit.coordinator.dispatch_rig import cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import Seg, done, make_plan

READ = make_plan([Seg(effect="read")], name="read")
WRITE = make_plan([Seg(effect="write")], name="write")
PLANS = {"read": READ, "write": WRITE}
ONE_LOSS = Limits(losses_max=1)


async def running_on_w1(cluster, plan, *, others=True):
    """Start an execution on w1, and return (execution id, attempt key). With `others`, w2 then accepts tasks again."""
    await dispatch_only_to(cluster, "w1")
    id = await cluster.start(plan)
    await cluster.until(lambda: cluster.where(id) == ["w1"])
    if others:
        open_up(cluster, "w2")
    return id, next(key for key in cluster.workers["w1"].pool.frames if key[0] == id)


def open_up(cluster, name):
    cluster.all()[name].pool.credits_max = 10
    cluster.all()[name].agent.set_pool(cluster.all()[name].pool)


def usually_takes(cluster, plan, seconds):
    cluster.coordinator.replica.state.definitions[plan.hash].program.record_duration(0, seconds)


def finish(cluster, name, plan, value=b"\x01"):
    pool = cluster.all()[name].pool
    pool.finish(next(iter(pool.frames)), done(plan, 0, value))


@contextlib.asynccontextmanager
async def two_workers(tmp_path, **more):
    async with cluster_of(
        tmp_path, PLANS, workers=("w1", "w2"), behave=stay_running, limits=ONE_LOSS, **more
    ) as cluster:
        await cluster.coordinator.cluster.raise_level()
        yield cluster


@pytest.mark.parametrize(
    ("usual_s", "ran_s", "left_s", "stays_there"),
    [
        (10, 0, 25, True),
        (60, 10, 25, False),
        (60, 50, 25, True),
        (60, 61, 25, True),
        (1, 30, 25, False),
        (None, 1, 25, True),
        (None, 600, 25, False),
        (0.01, 0.01, 1.0, False),
    ],
)
def test_a_task_stays_while_it_is_likely_to_finish_before_the_cutoff(usual_s, ran_s, left_s, stays_there):
    assert ends_in_time(usual_s=usual_s, ran_s=ran_s, left_s=left_s) == stays_there


@virtual
@pytest.mark.parametrize("notice", ["drain", "stop"])
async def test_a_task_that_cannot_finish_in_time_moves_at_once_and_counts_only_as_lost_time(tmp_path, notice):
    async with two_workers(tmp_path) as cluster:
        id, _ = await running_on_w1(cluster, "read")
        usually_takes(cluster, READ, 100)
        await asyncio.sleep(2)
        if notice == "drain":
            await cluster.coordinator.cluster.drain_member("w1", within_s=25)
        else:
            cluster.workers["w1"].agent.drain(25)
        await cluster.until(lambda: cluster.where(id) == ["w2"], within_s=0.6)
        finish(cluster, "w2", READ)
        assert (await cluster.ended(id)).status == "completed"
        (row,) = cluster.coordinator.replica.state.usage.rows.values()
        assert 2 < row.lost[""]["slots"] < 2.7


@virtual
async def test_a_task_that_will_finish_in_time_stays(tmp_path):
    async with two_workers(tmp_path) as cluster:
        id, _ = await running_on_w1(cluster, "read")
        usually_takes(cluster, READ, 20)
        await cluster.coordinator.cluster.drain_member("w1", within_s=25)
        await asyncio.sleep(20)
        assert cluster.where(id) == ["w1"]


@virtual
@pytest.mark.parametrize(("usual_s", "gone_after_s"), [(None, 12), (4, 14), (23.5, 23.75)])
async def test_a_task_of_unknown_or_underestimated_duration_moves_before_the_deadline(
    tmp_path, usual_s, gone_after_s
):
    async with two_workers(tmp_path) as cluster:
        id, _ = await running_on_w1(cluster, "read")
        usually_takes(cluster, READ, usual_s)
        await cluster.coordinator.cluster.drain_member("w1", within_s=25)
        await asyncio.sleep(gone_after_s - 0.3)
        assert cluster.where(id) == ["w1"]
        await cluster.until(lambda: cluster.where(id) == ["w2"], within_s=0.7)


@virtual
async def test_a_write_that_runs_stays_beyond_the_deadline(tmp_path):
    async with two_workers(tmp_path) as cluster:
        id, _ = await running_on_w1(cluster, "write")
        usually_takes(cluster, WRITE, 100)
        await cluster.coordinator.cluster.drain_member("w1", within_s=2)
        await asyncio.sleep(10)
        assert (cluster.where(id), cluster.workers["w1"].pool.cancelled) == (["w1"], [])
        finish(cluster, "w1", WRITE)
        assert (await cluster.ended(id)).status == "completed"


@virtual
@pytest.mark.parametrize("plan", ["read", "write"])
async def test_an_unstarted_task_is_returned_as_the_same_attempt(tmp_path, plan):
    async with two_workers(tmp_path, requeues_max=0) as cluster:
        _, key = await running_on_w1(cluster, plan)
        usually_takes(cluster, PLANS[plan], 100)
        cluster.workers["w1"].pool.unbegun.add(key)
        await cluster.coordinator.cluster.drain_member("w1", within_s=25)
        await cluster.until(lambda: key in cluster.workers["w2"].pool.frames, within_s=0.3)
        assert not cluster.workers["w1"].pool.frames


@virtual
@pytest.mark.parametrize("end", ["killed", "closed"])
async def test_a_task_that_no_other_node_can_take_stays_and_its_loss_is_not_counted(tmp_path, end):
    async with two_workers(tmp_path) as cluster:
        id, key = await running_on_w1(cluster, "read", others=False)
        await cluster.coordinator.cluster.drain_member("w1", within_s=2)
        await asyncio.sleep(5)
        assert cluster.where(id) == ["w1"]
        if end == "killed":
            cluster.workers["w1"].stop()
        else:
            cluster.workers["w1"].pool.finish(key, AttemptLoss("pool_closed", "shut down", True, False))
        await asyncio.sleep(3)
        open_up(cluster, "w2")
        await cluster.until(lambda: "w2" in cluster.where(id))


@virtual
async def test_the_late_result_of_a_moved_task_is_fenced(tmp_path):
    async with two_workers(tmp_path) as cluster:
        id, _ = await running_on_w1(cluster, "read")
        cluster.workers["w1"].pool.give_up = lambda keys: None
        await cluster.coordinator.cluster.drain_member("w1", within_s=0)
        await cluster.until(lambda: cluster.where(id) == ["w1", "w2"])
        finish(cluster, "w1", READ)
        await asyncio.sleep(1)
        assert id in cluster.coordinator.replica.state.executions
        finish(cluster, "w2", READ)
        assert (await cluster.ended(id)).status == "completed"


@virtual
async def test_a_node_is_told_to_stop_a_task_only_after_the_handover_is_committed(tmp_path):
    async with two_workers(tmp_path) as cluster:
        await running_on_w1(cluster, "read")
        cluster.isolated = True
        cluster.workers["w1"].agent.drain(0)
        await asyncio.sleep(0.5)
        assert not cluster.net.sent(GiveUp)


@virtual
@pytest.mark.parametrize("notice", ["drain", "stop"])
async def test_a_new_leader_knows_the_deadline(tmp_path, notice):
    async with two_workers(tmp_path, voters=2) as cluster:
        id, _ = await running_on_w1(cluster, "read")
        if notice == "drain":
            await cluster.coordinator.cluster.drain_member("w1", within_s=10)
        else:
            cluster.workers["w1"].agent.drain(10)
        await asyncio.sleep(1)
        cluster.elect("v2")
        await cluster.until(lambda: cluster.where(id) == ["w2"], within_s=8)


@virtual
async def test_a_node_that_missed_the_handover_gets_it_again_instead_of_a_cancel(tmp_path):
    async with two_workers(tmp_path, voters=2) as cluster:
        id, key = await running_on_w1(cluster, "read")
        cluster.workers["w1"].pool.give_up = lambda keys: None
        await cluster.coordinator.cluster.drain_member("w1", within_s=0)
        await cluster.until(lambda: "w2" in cluster.where(id))
        cluster.elect("v2")
        await asyncio.sleep(1)
        assert [message.attempts for message in cluster.net.sent(GiveUp)] == [[key], [key]]
        assert not cluster.net.sent(CancelAttempts)


@virtual
async def test_a_repeated_drain_does_not_extend_the_deadline_and_undraining_clears_it(tmp_path):
    async with two_workers(tmp_path) as cluster:
        id, _ = await running_on_w1(cluster, "read")
        first = await cluster.coordinator.cluster.drain_member("w1", within_s=10)
        await asyncio.sleep(1)
        assert (await cluster.coordinator.cluster.drain_member("w1", within_s=10)).gone_by == first.gone_by
        assert (await cluster.coordinator.cluster.drain_member("w1")).gone_by == first.gone_by
        await cluster.coordinator.cluster.drain_member("w1", on=False)
        await cluster.coordinator.cluster.drain_member("w1")
        await asyncio.sleep(20)
        assert cluster.where(id) == ["w1"]
