"""The heartbeats of a running attempt are visible, survive the loss of the leader, and add little to the log."""

from __future__ import annotations

import asyncio

import pytest

from node.coordinator.leader.workers.heartbeats import HeartbeatMonitor, save_bytes_max
from node.coordinator.run import commands as c
from node.features.executions.explanations.why import explain_execution
from node.language import codec
from node.schema.feature_levels import LEVEL_0_23, LEVEL_0_24
from node.worker.messages import heartbeat_bytes_max
from tests.support.rigs.replay_checks import StateRecorder
from tests.unit.coordinator.dispatch_rig import cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import Machine, Seg, make_plan, retrying

PLANS = {
    "read": make_plan([Seg(effect="read")], name="read"),
    "write": make_plan([Seg(effect="write", policy=retrying(2, initial_interval_s=0.1))], name="write"),
}


async def raise_level(cluster, level):
    cluster.coordinator.leader.proposer.submit(c.RaiseLevel(level))
    await cluster.until(lambda: cluster.coordinator.state.level == level)


async def start_on(cluster, name, plan="read", level=LEVEL_0_24):
    """Start an execution whose step runs on this node, and return its ID and a function that sends a heartbeat."""
    await raise_level(cluster, level)
    await dispatch_only_to(cluster, name)
    id, pool = await cluster.start(plan), cluster.all()[name].pool
    await cluster.until(lambda: pool.frames)
    [key] = pool.frames
    return id, lambda details: pool.beat(key, codec.encode(details))


async def next_task_on(cluster, name):
    pool = cluster.all()[name].pool
    pool.credits_max = 10
    await cluster.until(lambda: pool.frames)
    [frame] = pool.frames.values()
    return frame.task


async def shown_by(node, id):
    [step] = (await node.coordinator.executions.get(id, steps=True, stale=True)).steps
    return step.heartbeat and codec.decode(step.heartbeat.details)


async def failures_of(cluster, id):
    events = await cluster.coordinator.executions.history(id)
    return [event.detail["code"] for event in events if event.type == "attempt_failed"]


@pytest.mark.parametrize(("plan", "code"), [("read", "coordinator_changed"), ("write", "outcome_unknown")])
@pytest.mark.parametrize("seconds", [2, 15, 16])
@virtual
async def test_a_step_that_dies_with_the_leader_resumes_from_a_recent_heartbeat(
    tmp_path, plan, code, seconds
):
    async with cluster_of(tmp_path, PLANS, voters=3, behave=stay_running) as cluster:
        id, beat = await start_on(cluster, "v1", plan)
        for done in range(1, seconds + 1):
            beat(done)
            await asyncio.sleep(1)
        cluster.nodes["v1"].stop()
        cluster.elect("v2")
        task = await next_task_on(cluster, "v2")
        assert seconds - 6 <= codec.decode(task.heartbeat) <= seconds
        assert await failures_of(cluster, id) == [code]
        assert await shown_by(cluster.nodes["v2"], id) is None  # The new attempt has sent none.


@virtual
async def test_the_leader_shows_the_latest_heartbeat_and_logs_one_in_five_seconds(tmp_path):
    async with cluster_of(tmp_path, PLANS, voters=2, behave=stay_running) as cluster:
        id, beat = await start_on(cluster, "v1")
        entries, x = len(cluster.entries), cluster.coordinator.state.executions[id]
        sizes = x.moves, len(x.journal)
        for done in range(1, 201):
            beat(done)
            await asyncio.sleep(0.1)
            assert await shown_by(cluster.nodes["v1"], id) == done
        [reason] = (await explain_execution(cluster.coordinator, id)).reasons
        assert (reason.code, codec.decode(reason.heartbeat.details)) == ("running", 200)
        assert await shown_by(cluster.nodes["v2"], id) < 200
        await asyncio.sleep(60)
        assert await shown_by(cluster.nodes["v2"], id) == 200
        assert len(cluster.entries) - entries == 5
        assert (x.moves, len(x.journal)) == sizes


@virtual
async def test_a_worker_repeats_its_last_heartbeat_for_a_new_leader(tmp_path):
    async with cluster_of(tmp_path, PLANS, voters=3, workers=("w1",), behave=stay_running) as cluster:
        id, beat = await start_on(cluster, "w1")
        beat(1)
        await asyncio.sleep(2)
        beat(2)  # The leader has no time to save it, and no other follows.
        await asyncio.sleep(0.1)
        cluster.elect("v2")
        await asyncio.sleep(3)
        assert await shown_by(cluster.nodes["v3"], id) == 2
        assert await failures_of(cluster, id) == []
        worker = cluster.workers["w1"]
        worker.pool.cancel(*next(iter(worker.pool.frames)))
        await cluster.until(lambda: not worker.agent._last_heartbeats)


@virtual
async def test_no_heartbeat_is_logged_until_all_members_can_read_it(tmp_path):
    async with cluster_of(tmp_path, PLANS, behave=stay_running, level=LEVEL_0_23) as cluster:
        id, beat = await start_on(cluster, "v1", level=LEVEL_0_23)
        entries = len(cluster.entries)
        beat(1)
        await asyncio.sleep(20)
        assert len(cluster.entries) == entries
        assert await shown_by(cluster.nodes["v1"], id) == 1
        await raise_level(cluster, LEVEL_0_24)
        [attempt] = cluster.coordinator.state.executions[id].attempts.values()
        await cluster.until(lambda: attempt.heartbeat == codec.encode(1), within_s=2)


def test_the_recording_of_a_loss_has_the_saved_details_and_a_late_heartbeat_is_ignored():
    m, key = Machine(PLANS["read"]), ("x", 0, (), 1)
    m.do(c.RaiseLevel(LEVEL_0_24))
    [attempt] = m.start(PLANS["read"]).attempts.values()
    assert not m.do(c.SaveHeartbeat(*key, b"\x05", m.now)).moves
    [(_, _, recorded)] = m.do(c.Lost(*key, "coordinator_changed", "", False)).moves
    assert recorded.command.heartbeat == b"\x05"
    m.do(c.SaveHeartbeat(*key, b"\x06", m.now))
    assert (attempt.number, attempt.heartbeat, attempt.heartbeat_at) == (2, b"\x05", None)


def test_the_recording_has_the_saved_details_of_an_attempt_that_was_requeued_and_paused():
    m, key, witness = Machine(PLANS["read"]), ("x", 0, (), 1), StateRecorder()
    m.do(c.RaiseLevel(LEVEL_0_24))
    x = m.start(PLANS["read"])
    witness.note(m.state, m.fx)
    for command in (
        c.Pause("x", "ann", "", ""),
        c.SaveHeartbeat(*key, b"\x05", m.now),
        c.AttemptWithheld(*key),
    ):
        witness.note(m.state, m.do(command, after=1.0))
    assert (x.attempts[0].number, x.attempts[0].heartbeat) == (2, b"\x05")
    assert witness.check() == 3


def test_large_details_are_saved_over_several_rounds_and_do_not_delay_small_ones():
    monitor, large = HeartbeatMonitor(), [(f"large{each}", 0, (), 1) for each in range(200)]
    small, saved = ("small", 0, (), 1), set()
    monitor.record(("too large", 0, (), 1), bytes(heartbeat_bytes_max + 1), 0.0, 0.0)
    for now in range(7):
        for key in large:
            monitor.record(key, bytes(heartbeat_bytes_max), now, now)
        monitor.record(small, b"\x01", now, now)
        taken = dict(monitor.take_unsaved(now + 1))
        assert sum(len(each.details) for each in taken.values()) <= save_bytes_max
        assert (small in taken) == (now % 5 == 0)
        saved |= taken.keys()
    assert saved == {*large, small}
