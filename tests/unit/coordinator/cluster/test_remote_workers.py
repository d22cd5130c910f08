"""Dispatch to workers on other nodes: reports, credits, leases, and outcomes that are retained until committed."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from node.coordinator.engine import TERMINAL
from node.coordinator.leader.workers import remote_workers as remote_module
from node.coordinator.leader.workers import session_sink as sink_module
from node.features.executions.explanations.why import explain_execution
from node.language.messages import StepPolicy
from node.schema.feature_levels import LEVEL_0_23
from node.worker import agent as agent_module
from node.worker.messages import AttemptLoss
from node.worker.task_protocol import (
    CancelAttempts,
    Heartbeat,
    HeartbeatTaken,
    Lead,
    Outcomes,
    OutcomesTaken,
    Refusal,
    Tasks,
    Welcome,
    encode,
)
from tests.transcripts import transcribed
from tests.unit.coordinator.dispatch_rig import cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import Seg, chain, done, make_plan, retrying

READ = make_plan([Seg(effect="read")], name="read")
WRITE = make_plan([Seg(effect="write")], name="write")
TWICE = make_plan([Seg(effect="write", policy=retrying(2, initial_interval_s=0.1, jitter=0.0))], name="twice")
PLANS = {"read": READ, "write": WRITE, "twice": TWICE, "chain": chain(3)}


@virtual
async def test_tasks_run_on_workers_without_a_log_and_executions_end(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1", "w2")) as cluster:
        ids = await asyncio.gather(*(cluster.start("chain") for _ in range(20)))
        for id in ids:
            assert (await cluster.ended(id)).status == "completed"
        assert all(cluster.all()[name].pool.started for name in ("v1", "w1", "w2"))
        assert set(cluster.starts().values()) == {1}


@virtual
async def test_tasks_of_one_turn_go_to_a_worker_in_one_frame(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",)) as cluster:
        await dispatch_only_to(cluster, "w1")
        await asyncio.sleep(1)
        await cluster.coordinator.starts.start([cluster.request("read") for _ in range(8)])
        await cluster.until(lambda: cluster.net.sent(Tasks))
        assert [len(message.tasks) for message in cluster.net.sent(Tasks)] == [8]


@virtual
async def test_a_worker_gets_no_more_than_its_credits_and_less_when_they_shrink(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running, ahead_s=1e9) as cluster:
        await dispatch_only_to(cluster, "w1")
        pool = cluster.workers["w1"].pool
        await asyncio.sleep(1)
        await cluster.coordinator.starts.start([cluster.request("read") for _ in range(30)])
        await cluster.until(lambda: len(pool.frames) == 10)
        pool.credits_max = 4
        await asyncio.sleep(1)
        for key in list(pool.frames)[:5]:
            pool.finish(key, done(READ, 0))
        await asyncio.sleep(1)
        assert len(pool.frames) == 5, "five of ten are left; four are allowed"
        for key in list(pool.frames)[:2]:
            pool.finish(key, done(READ, 0))
        await asyncio.sleep(1)
        assert len(pool.frames) == 4
        assert pool.peak == 10


@virtual
async def test_adding_runners_raises_a_workers_prefetch_and_updates_its_member_row(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        agent = cluster.workers["w1"].agent
        member = cluster.coordinator.replica.state.membership.members
        agent.set_slots(5)
        await cluster.until(lambda: member["w1"].slots == 5)
        scheduler = cluster.coordinator.leader.scheduler
        assert scheduler.workers["w1"].window.size == 40
        agent.set_slots(1)
        await cluster.until(lambda: member["w1"].slots == 1)
        assert scheduler.workers["w1"].window.size == 8
        assert member["w1"].up
        id = await cluster.start("read")
        await cluster.until(lambda: cluster.workers["w1"].pool.frames)
        assert id


@virtual
async def test_a_member_is_up_in_the_log_before_it_gets_its_first_task(tmp_path):
    async with cluster_of(tmp_path, PLANS) as cluster:
        await dispatch_only_to(cluster, "v1")
        cluster.nodes["v1"].agent.set_pool(None)
        id = await cluster.start("read")
        worker = cluster.add_worker("w1")
        await asyncio.sleep(1)
        assert cluster.net.sent(Refusal, "w1"), "nobody has let it in"
        assert not worker.pool.started
        await cluster.admit("w1")
        await cluster.ended(id)
        assert cluster.coordinator.replica.state.membership.members["w1"].up
        kinds = [type(m) for _, to, m in cluster.net.log if to == "w1" and isinstance(m, Welcome | Tasks)]
        assert kinds[0] is Welcome


@virtual
async def test_outcomes_are_kept_until_they_are_committed(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("read")
        worker = cluster.workers["w1"]
        await cluster.until(lambda: worker.pool.frames)
        cluster.isolated = True  # nothing is committed
        worker.pool.finish(next(iter(worker.pool.frames)), done(READ, 0))
        await asyncio.sleep(0.4)
        assert worker.agent.stats()["outcomes_owed"] == 1
        assert not cluster.net.sent(OutcomesTaken)
        cluster.isolated = False
        cluster._commit()
        assert (await cluster.ended(id)).status == "completed"
        await asyncio.wait_for(worker.agent.wait_all_acknowledged(), 1)


@virtual
async def test_a_batch_of_outcomes_that_comes_twice_counts_once(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("read")
        pool = cluster.workers["w1"].pool
        await cluster.until(lambda: pool.frames)
        pool.finish(next(iter(pool.frames)), done(READ, 0))
        await cluster.ended(id)
        (message,) = cluster.net.sent(Outcomes)
        for _ in range(2):
            cluster.net.links["v1"].on_frames("w1", [encode(message)])
        await asyncio.sleep(0.1)
        assert cluster.coordinator.stats()["executions_ended_here"]["completed"] == 1
        assert cluster.coordinator.stats()["reports_dropped_total"] == 1, "one copy is fenced off"


@virtual
async def test_a_silent_worker_is_lost_after_two_seconds_and_its_reads_run_elsewhere(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1", "w2"), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("read")
        await cluster.until(lambda: cluster.where(id) == ["w1"])
        at = asyncio.get_running_loop().time()
        cluster.net.deaf.add(("w1", "v1"))
        cluster.workers["w2"].pool.credits_max = 10
        await cluster.until(lambda: "w2" in cluster.where(id))
        took = asyncio.get_running_loop().time() - at
        assert 1.4 < took < 2.8, f"lease of 2 s since the last heartbeat, took {took}"
        assert not cluster.coordinator.replica.state.membership.members["w1"].up
        assert cluster.remote.status_of("w1") == "down", "it may be dead, and gossip has not noticed"
        await asyncio.sleep(6)
        assert cluster.remote.status_of("w1") == "deaf", "its link is up, and it says nothing"


@virtual
async def test_the_write_of_a_lost_worker_is_in_doubt_and_never_silently_repeated(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1", "w2"), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        once, again = await cluster.start("write"), await cluster.start("twice")
        await cluster.until(lambda: cluster.where(once) and cluster.where(again))
        cluster.workers["w1"].stop()
        cluster.workers["w2"].pool.credits_max = 10
        view = await cluster.ended(once)
        assert (view.status, view.error.code) == ("failed", "outcome_unknown")
        await cluster.until(lambda: cluster.where(again)[-1:] == ["w2"])
        assert [count for key, count in cluster.starts().items() if key[0] == once] == [1]


@virtual
async def test_a_worker_that_comes_back_within_the_grace_keeps_what_it_runs(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("write")
        worker = cluster.workers["w1"]
        await cluster.until(lambda: worker.pool.frames)
        cluster.net.cut("v1", "w1")
        await asyncio.sleep(0.8)
        cluster.net.connect("v1", "w1")
        await asyncio.sleep(5)
        assert cluster.where(id) == ["w1"]
        worker.pool.finish(next(iter(worker.pool.frames)), done(WRITE, 0))
        assert (await cluster.ended(id)).status == "completed"
        assert cluster.remote.lost_total == 0


@virtual
async def test_reads_and_writes_lost_on_a_broken_connection_are_dispatched_again(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        await asyncio.sleep(1)
        worker = cluster.workers["w1"]
        id = await cluster.start("write")
        await cluster.until(lambda: cluster.remote.running_of("w1") == 1)
        assert not worker.pool.frames, "it is on its way"
        cluster.net.cut("v1", "w1")
        await asyncio.sleep(0.1)
        cluster.net.connect("v1", "w1")
        await cluster.until(lambda: worker.pool.frames)
        (key,) = worker.pool.frames
        assert key[3] == 1, "it never ran: no attempt is burnt"
        worker.pool.finish(key, done(WRITE, 0))
        assert (await cluster.ended(id)).status == "completed"


@virtual
async def test_tasks_of_an_epoch_that_is_over_are_refused(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        worker = cluster.workers["w1"]
        await cluster.start("write")
        await cluster.until(lambda: worker.pool.frames)
        (message,) = cluster.net.sent(Tasks, "w1")
        cluster.net.cut("v1", "w1")
        cluster.net.connect("v1", "w1")
        worker.pool.finish(next(iter(worker.pool.frames)), done(WRITE, 0))
        await asyncio.sleep(0.5)
        worker.port._on_frames("v1", [encode(message)])
        assert not worker.pool.frames
        assert worker.agent.refused_total == 1


@virtual
async def test_a_worker_that_returns_after_it_was_given_up_is_told_to_stop_what_it_has(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1", "w2"), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("read")
        worker = cluster.workers["w1"]
        await cluster.until(lambda: worker.pool.frames)
        (key,) = worker.pool.frames
        cluster.net.cut("v1", "w1")
        cluster.workers["w2"].pool.credits_max = 10
        await cluster.until(lambda: "w2" in cluster.where(id))
        cluster.net.connect("v1", "w1")
        await cluster.until(lambda: key in worker.pool.cancelled)
        await cluster.until(lambda: cluster.remote.status_of("w1") == "up")
        pool = cluster.workers["w2"].pool
        pool.finish(next(iter(pool.frames)), done(READ, 0))
        assert (await cluster.ended(id)).status == "completed"
        await asyncio.wait_for(worker.agent.wait_all_acknowledged(), 10)


@virtual
async def test_a_workers_attempt_that_the_state_does_not_know_is_stopped(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        await cluster.start("write")
        pool = cluster.workers["w1"].pool
        await cluster.until(lambda: pool.frames)
        (key,) = pool.frames
        stranger = ("nobody knows it", 0, (), 1)
        pool.frames[stranger] = pool.frames[key]
        cluster.net.cut("v1", "w1")
        cluster.net.connect("v1", "w1")
        await cluster.until(lambda: pool.cancelled == [stranger])
        await asyncio.sleep(1)
        assert list(pool.frames) == [key]


@virtual
async def test_a_worker_that_restarts_under_its_id_has_lost_what_it_had(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        read, write = await cluster.start("read"), await cluster.start("write")
        worker = cluster.workers["w1"]
        await cluster.until(lambda: len(worker.pool.frames) == 2)
        worker.restart()
        cluster.connect("w1")
        assert (await cluster.ended(write)).error.code == "outcome_unknown"
        await cluster.until(lambda: worker.pool.frames)
        assert {key[0]: key[3] for key in worker.pool.frames} == {read: 2}


@virtual
async def test_a_draining_member_finishes_what_it_has_and_gets_nothing_new(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        first = await cluster.start("read")
        worker = cluster.workers["w1"]
        await cluster.until(lambda: worker.pool.frames)
        await cluster.coordinator.cluster.drain_member("w1", on=True)
        await asyncio.sleep(0.2)
        second = await cluster.start("read")
        await asyncio.sleep(3)
        assert cluster.where(second) == []
        worker.pool.finish(next(iter(worker.pool.frames)), done(READ, 0))
        assert (await cluster.ended(first)).status == "completed"
        assert cluster.remote.running_of("w1") == 0
        await cluster.coordinator.cluster.drain_member("w1", on=False)
        await cluster.until(lambda: cluster.where(second) == ["w1"])


@virtual
async def test_a_paused_member_stays_and_gets_nothing_new(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        first = await cluster.start("read")
        worker = cluster.workers["w1"]
        await cluster.until(lambda: worker.pool.frames)
        paused = (await cluster.coordinator.cluster.pause_member("w1", by="ann", reason="new disk")).paused
        assert (paused.by, paused.reason) == ("ann", "new disk")
        again = await cluster.coordinator.cluster.pause_member("w1", by="bob")
        assert again.paused == paused, "paused twice is paused since the first time"
        await asyncio.sleep(0.2)
        second = await cluster.start("read")
        await asyncio.sleep(3)
        assert cluster.where(second) == []
        [reason] = (await explain_execution(cluster.coordinator, second)).reasons
        assert reason.code == "workers_paused"
        assert reason.to_change == transcribed()
        worker.pool.finish(next(iter(worker.pool.frames)), done(READ, 0))
        assert (await cluster.ended(first)).status == "completed"
        worker.restart()
        cluster.connect("w1")
        await asyncio.sleep(3)
        assert cluster.where(second) == [], "a restart does not end the pause"
        await cluster.coordinator.cluster.pause_member("w1", False)
        await cluster.until(lambda: cluster.where(second) == ["w1"])


@virtual
async def test_a_removed_member_is_lost_and_gets_nothing_more(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("write")
        await cluster.until(lambda: cluster.where(id))
        await asyncio.wait_for(cluster.remote.expel("w1"), 1)
        members = cluster.coordinator.replica.state.membership.members
        assert not members["w1"].up
        await cluster.coordinator.cluster.remove_member("w1")
        assert (await cluster.ended(id)).error.code == "outcome_unknown"
        await asyncio.sleep(3)
        assert cluster.net.sent(Refusal, "w1")
        assert "w1" not in cluster.coordinator.leader.scheduler.workers


@virtual
async def test_a_worker_with_an_unknown_role_is_rejected_without_crashing_a_node(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",)) as cluster:
        worker = cluster.workers["w1"]
        worker.info = replace(worker.info, role="king")
        worker.restart()
        cluster.connect("w1")
        await cluster.until(lambda: any("king" in each.reason for each in cluster.net.sent(Refusal, "w1")))
        assert (await cluster.ended(await cluster.start("read"))).status == "completed"


@virtual
async def test_a_worker_that_reports_twice_during_its_removal_is_rejected_without_a_crash(tmp_path):
    faults: list[str] = []  # any of these would crash a node
    asyncio.get_running_loop().set_exception_handler(lambda _, context: faults.append(context["message"]))
    async with cluster_of(tmp_path, PLANS, workers=("w1",)) as cluster:
        await dispatch_only_to(cluster, "w1")
        await cluster.remote.expel("w1")
        cluster.isolated = True
        removal = asyncio.ensure_future(cluster.coordinator.cluster.remove_member("w1"))
        for _ in range(2):
            await asyncio.sleep(0.1)
            cluster.net.cut("w1", "v1")
            cluster.connect("w1")
        await asyncio.sleep(0.1)
        cluster.isolated = False
        cluster._commit()
        await removal
        await asyncio.sleep(1)
        assert faults == []
        assert cluster.net.sent(Refusal, "w1")
        assert "w1" not in cluster.coordinator.leader.scheduler.workers


@virtual
async def test_cancel_reaches_the_worker_and_is_acknowledged_by_its_outcome(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("read")
        await cluster.until(lambda: cluster.where(id))
        await cluster.coordinator.operations.cancel(id)
        assert (await cluster.ended(id)).status == "cancelled"
        assert len(cluster.net.sent(CancelAttempts, "w1")) == 1


@virtual
async def test_cancel_takes_back_a_write_that_waits_at_its_worker(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("write")
        await cluster.until(lambda: cluster.where(id))
        pool = cluster.workers["w1"].pool
        pool.unbegun.update(pool.frames)
        await cluster.coordinator.operations.cancel(id)
        assert (await cluster.ended(id)).status == "cancelled"
        assert (pool.started, pool.cancelled) == ([], [])


@virtual
async def test_a_full_peer_connection_returns_its_tasks_without_penalty(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",)) as cluster:
        await dispatch_only_to(cluster, "w1")
        await asyncio.sleep(1)
        cluster.net.links["v1"].full = True
        ids = [await cluster.start("write") for _ in range(3)]
        await asyncio.sleep(0.5)
        assert cluster.remote.running_of("w1") == 0
        cluster.net.links["v1"].full = False
        for id in ids:
            assert (await cluster.ended(id)).status == "completed"
        assert set(cluster.starts().values()) == {1}


@virtual
async def test_a_worker_whose_pool_is_full_gives_tasks_back(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",)) as cluster:
        await dispatch_only_to(cluster, "w1")
        await asyncio.sleep(1)
        pool = cluster.workers["w1"].pool
        pool.full = True
        id = await cluster.start("write")
        await cluster.until(lambda: cluster.net.sent(Outcomes))
        assert cluster.net.sent(Outcomes)[0].outcomes[0].lost == AttemptLoss(
            "not_taken", "the pool is full", False, False
        )
        pool.full = False
        assert (await cluster.ended(id)).status == "completed"


@virtual
async def test_a_frame_that_is_too_big_is_split_and_a_task_that_never_fits_fails(tmp_path, monkeypatch):
    monkeypatch.setattr(sink_module, "FRAME_BYTES_MAX", 2_000)
    monkeypatch.setattr(sink_module, "SINGLE_BYTES_MAX", 4_000)
    async with cluster_of(tmp_path, PLANS, workers=("w1",)) as cluster:
        await dispatch_only_to(cluster, "w1")
        await asyncio.sleep(1)
        small = [cluster.request("read", inputs=b"\xc5\x03\x00" + bytes(768)) for _ in range(6)]
        big = cluster.request("read", inputs=b"\xc5\x10\x00" + bytes(4096))
        await cluster.coordinator.starts.start([*small, big])
        for request in small:
            assert (await cluster.ended(request.execution_id)).status == "completed"
        view = await cluster.ended(big.execution_id)
        assert (view.status, view.error.code) == ("failed", "task_too_large")
        assert "4000" in view.error.message
        assert len(cluster.net.sent(Tasks)) >= 3


@virtual
async def test_outcomes_too_big_for_a_frame_are_split_and_one_that_never_fits_fails(tmp_path, monkeypatch):
    monkeypatch.setattr(agent_module, "FRAME_BYTES_MAX", 2_000)
    monkeypatch.setattr(agent_module, "SINGLE_BYTES_MAX", 4_000)
    outcomes = [
        agent_module.TaskOutcome("x", n, (), 1, bytes(size))
        for n, size in enumerate((900, 900, 3000, 9000, 1))
    ]
    batches = agent_module._batches(outcomes)
    assert [[o.segment for o in batch] for batch in batches] == [[0], [1], [2], [3, 4]]
    assert b"value_too_large" in batches[3][0].result


@virtual
async def test_heartbeats_are_answered_only_once_a_majority_has_confirmed_the_leader(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await asyncio.sleep(1)
        before = len(cluster.net.sent(HeartbeatTaken))
        assert before
        cluster.isolated = True
        await asyncio.sleep(1)
        assert len(cluster.net.sent(HeartbeatTaken)) == before
        assert len(cluster.net.sent(Heartbeat)) > before
        cluster.isolated = False


@virtual
async def test_one_majority_confirms_the_leader_for_the_heartbeats_of_many_workers(tmp_path):
    workers = tuple([f"w{n}" for n in range(1, 31)])
    async with cluster_of(tmp_path, PLANS, workers=workers, behave=stay_running) as cluster:
        await asyncio.sleep(2)
        confirm, asked = cluster.remote._renewer._confirm_leading, []

        def count():
            asked.append(1)
            return confirm()

        cluster.remote._renewer._confirm_leading = count
        before = len(cluster.net.sent(HeartbeatTaken))
        await asyncio.sleep(10)
        assert len(cluster.net.sent(HeartbeatTaken)) - before >= 19 * len(workers)
        assert 0 < len(asked) <= 101


@virtual
async def test_a_worker_without_a_leader_stops_its_writes_before_the_leader_gives_them_up(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running, level=LEVEL_0_23) as cluster:
        await dispatch_only_to(cluster, "w1")
        read, write = await cluster.start("read"), await cluster.start("write")
        pool = cluster.workers["w1"].pool
        await cluster.until(lambda: len(pool.frames) == 2)
        at = asyncio.get_running_loop().time()
        cluster.net.cut("v1", "w1")
        await cluster.until(lambda: len(pool.frames) == 1)
        assert 0.9 < asyncio.get_running_loop().time() - at < 1.51
        assert cluster.coordinator.replica.state.executions[write].active == 1, "not given up yet"
        assert next(iter(pool.frames))[0] == read, "reads go on"
        assert (await cluster.ended(write)).error.code == "outcome_unknown"


@virtual
async def test_an_isolated_worker_accepts_no_writes(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        await asyncio.sleep(1)
        cluster.net.deaf.add(("w1", "v1"))
        await asyncio.sleep(1.8)
        agent, pool = cluster.workers["w1"].agent, cluster.workers["w1"].pool
        assert agent.is_lease_expired
        await cluster.start("read")
        await cluster.start("write")
        await asyncio.sleep(0.1)
        assert [frame.effect for frame in pool.frames.values()] in ([], ["read"])


@virtual
async def test_a_pause_of_the_leader_costs_no_worker_its_lease(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("read")
        await cluster.until(lambda: cluster.where(id))
        asyncio.get_running_loop()._virtual.now += 30.0  # SIGSTOP, SIGCONT
        await asyncio.sleep(1)
        assert cluster.remote.lost_total == 0
        assert cluster.where(id) == ["w1"]


@pytest.mark.parametrize("why", ["cancelled", "silent"])
@virtual
async def test_a_stop_issued_while_disconnected_takes_effect_after_reconnecting(tmp_path, why):
    policy = StepPolicy(heartbeat_s=0.5)
    beats = make_plan([Seg(effect="read", policy=policy)], name="beats")
    async with cluster_of(
        tmp_path, PLANS | {"beats": beats}, workers=("w1",), behave=stay_running
    ) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("read" if why == "cancelled" else "beats")
        pool = cluster.workers["w1"].pool
        await cluster.until(lambda: pool.frames)
        cluster.net.cut("v1", "w1")
        if why == "cancelled":
            await cluster.coordinator.operations.cancel(id)
        await asyncio.sleep(0.8)
        assert not pool.cancelled
        cluster.net.connect("v1", "w1")
        view = await cluster.ended(id)
        assert (view.status, view.error.code) in {("cancelled", "cancelled"), ("failed", "timeout")}
        assert cluster.remote.lost_total == 0


@virtual
async def test_a_pause_of_the_leader_costs_no_worker_its_write(tmp_path):
    """Pause the leader for 1.42 s, starting right after it acknowledges a heartbeat.

    The newest heartbeats are then waiting in the socket, and the lease has 80 ms left.
    """
    loop = asyncio.get_running_loop()
    async with cluster_of(tmp_path, PLANS, workers=("w1",), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        await asyncio.sleep(2)
        await cluster.start("write")
        worker = cluster.workers["w1"]
        await cluster.until(lambda: worker.pool.frames)
        sent_at = worker.agent.confirmed_at
        await cluster.until(lambda: worker.agent.confirmed_at > sent_at)
        resumes_at = worker.agent.confirmed_at + 1.42
        remote, links, held = cluster.remote, cluster.nodes["v1"].port._transport, []
        deliver = links.on_frames
        links.on_frames = lambda peer, frames: held.append((peer, frames))
        remote._tick.cancel()
        await asyncio.sleep(resumes_at - loop.time())
        links.on_frames = deliver
        remote._on_tick()  # due timers run before the reader task delivers its frames
        for peer, frames in held:
            deliver(peer, frames)
        await asyncio.sleep(0.5)
        assert worker.agent.writes_stopped_total == 0


@virtual
async def test_heartbeat_details_of_a_remote_attempt_reach_the_one_that_follows(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1", "w2"), behave=stay_running) as cluster:
        await dispatch_only_to(cluster, "w1")
        id = await cluster.start("read")
        pool = cluster.workers["w1"].pool
        await cluster.until(lambda: pool.frames)
        pool.beat(next(iter(pool.frames)), b"\x05")
        await asyncio.sleep(0.1)
        cluster.workers["w2"].pool.credits_max = 10
        cluster.workers["w1"].stop()
        await cluster.until(lambda: cluster.workers["w2"].pool.frames)
        (frame,) = cluster.workers["w2"].pool.frames.values()
        assert frame.task.execution_id == id
        assert frame.task.heartbeat == b"\x05"


@virtual
async def test_a_queue_that_nobody_takes_waits_and_says_so(tmp_path):
    policy = StepPolicy(queue="gpu", labels={"zone": "b"}, schedule_to_start_s=5.0)
    gpu = make_plan([Seg(effect="read", policy=policy)], name="gpu")
    async with cluster_of(tmp_path, PLANS | {"gpu": gpu}) as cluster:
        waits = await cluster.start("gpu")
        await asyncio.sleep(1)
        (reason,) = cluster.remote.stats()["waiting_reasons"]
        assert reason.pop("waiting_since") > 0
        assert reason == {
            "queue": "gpu",
            "labels": {"zone": "b"},
            "waiting": 1,
            "workers_fitting": 0,
            "slots_free": 0,
            "by_priority": {"5": 1},
            "needs_walls": False,
            "package": "",
            "size": None,
            "is_steady": False,
            "is_bounded": False,
        }
        view = await cluster.ended(waits)
        assert view.error.code == "schedule_to_start"
        assert view.error.message == transcribed("1", "gpu", "zone=b")
        cluster.add_worker("g1", queues=["gpu"], labels={"zone": "b"})
        await cluster.admit("g1")
        assert (await cluster.ended(await cluster.start("gpu"))).status == "completed"
        assert cluster.workers["g1"].pool.started


@virtual
async def test_garbage_on_a_peer_connection_is_counted_and_ignored(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",)) as cluster:
        for frame in (b"", b"\xc1", b"\x93\x01", encode(["x"]), encode([99, 1])):
            cluster.net.links["v1"].on_frames("w1", [frame])
            cluster.net.links["w1"].on_frames("v1", [frame])
        assert cluster.nodes["v1"].port.garbage_total == 5
        assert (await cluster.ended(await cluster.start("read"))).status in TERMINAL


@virtual
async def test_a_leadership_claim_for_another_node_or_an_old_term_is_rejected(tmp_path):
    async with cluster_of(tmp_path, PLANS, workers=("w1",)) as cluster:
        agent = cluster.workers["w1"].agent
        refused = agent.refused_total
        for message in (Lead(9, "v1", 0.0), Lead(cluster.term - 1, "w9", 0.0), Lead(cluster.term, "w9", 0.0)):
            agent.on_message("w9", message)
        assert (agent.leader_id, agent.term) == ("v1", cluster.term)
        assert agent.refused_total == refused + 3


@pytest.mark.parametrize("count", [0, 1])
def test_a_receipt_calls_back_once_when_everything_is_settled(count):
    notified = []
    receipt = remote_module.CommitReceipt(lambda: notified.append(1))
    for _ in range(count):
        receipt.add()
    receipt.settle()
    assert len(notified) == (count == 0)
    for _ in range(count):
        receipt.settle()
    assert notified == [1]
