"""A silent worker's unrepeatable writes: the grace period, late results, and prefetch."""

import asyncio
import contextlib
import socket

import pytest
from msgspec.structs import replace

from node.coordinator.engine import StartOptions
from node.coordinator.leader.workers.write_grace import is_port_closed
from node.coordinator.operations import RetryOperation, TerminateOperation
from node.coordinator.settings import Settings, with_limits
from node.coordinator.state.limits import Limits
from node.language.messages import Concurrency, RetryPolicy, StepPolicy
from node.worker.messages import AttemptLoss, TaskOutcome
from node.worker.task_protocol import Occupancy
from tests.unit.coordinator.dispatch_rig import cluster_of, dispatch_only_to, stay_running, virtual
from tests.unit.coordinator.plans import Seg, done, make_plan, retrying

POLICIES = {
    "write": None,
    "queued": StepPolicy(on_exhausted="dead_letter"),
    "limited": StepPolicy(concurrency=Concurrency(1)),
    "retried": retrying(2),
    "heartbeat": StepPolicy(heartbeat_s=3.0),
    "not after a loss": StepPolicy(retry=RetryPolicy(max_attempts=5, non_retryable=("outcome_unknown",))),
}
PLANS = {name: make_plan([Seg(effect="write", policy=each)], name=name) for name, each in POLICIES.items()}
PLANS["read"] = make_plan([Seg(effect="read")], name="read")
PLANS["many"] = replace(make_plan([Seg(effect="write")] * 130, name="many"), step_types=("http",) * 130)
PLANS["http"] = replace(make_plan([Seg(effect="read")], name="http"), step_types=("http",))
RECEIPT = b"\xa2r1"


@contextlib.asynccontextmanager
async def running(directory, *plans, **limits):
    """Yield a cluster, and the IDs of executions whose steps run on w1."""
    async with cluster_of(
        directory, PLANS, voters=2, workers=("w1",), behave=stay_running, limits=Limits(**limits)
    ) as cluster:
        await cluster.coordinator.cluster.raise_level()
        await dispatch_only_to(cluster, "w1")
        await asyncio.sleep(1)
        ids = [await cluster.start(plan) for plan in plans]
        await cluster.until(lambda: all(map(cluster.where, ids)))
        yield cluster, *ids


def cut_off(cluster):
    for voter in cluster.nodes:
        cluster.net.cut(voter, "w1")


def finish_all(cluster):
    pool = cluster.workers["w1"].pool
    for key in list(pool.frames):
        pool.finish(key, done(PLANS["write"], 0, RECEIPT))


async def step_of(cluster, id):
    return (await cluster.coordinator.executions.get(id, steps=True)).steps[0]


@pytest.mark.parametrize("plan", ["write", "limited", "not after a loss"])
@pytest.mark.parametrize("has_election", [False, True])
@virtual
async def test_a_write_survives_19_seconds_of_silence_while_a_read_fails_over(tmp_path, plan, has_election):
    async with running(tmp_path, plan, "read") as (cluster, write, read):
        cut_off(cluster)
        if has_election:
            cluster.elect("v2")
        cluster.nodes["v2"].pool.credits_max = 5
        await cluster.until(lambda: "v2" in cluster.where(read), 2.6)
        await asyncio.sleep(16)
        cluster.connect("w1")
        await asyncio.sleep(1)
        finish_all(cluster)
        assert (await cluster.ended(write)).node_results == {"s0": RECEIPT}
        assert sum(count for key, count in cluster.starts().items() if key[0] == write) == 1


@virtual
async def test_a_write_with_retries_left_is_stopped_and_fails_over_with_the_lease(tmp_path):
    async with running(tmp_path, "retried") as (cluster, id):
        cut_off(cluster)
        cluster.nodes["v2"].pool.credits_max = 5
        await cluster.until(lambda: cluster.where(id) == ["v2"], 3.5)


@pytest.mark.parametrize("has_election", [False, True])
@virtual
async def test_the_write_of_a_dead_process_is_in_doubt_without_a_grace_period(tmp_path, has_election):
    async with running(tmp_path, "write") as (cluster, id):
        cluster.workers["w1"].stop()
        if has_election:
            cluster.elect("v2")
        assert (await cluster.ended(id, within_s=2.4)).error.code == "outcome_unknown"


@virtual
async def test_a_write_with_a_concurrency_slot_is_stopped_before_the_slot_is_freed(tmp_path):
    async with running(tmp_path, "limited") as (cluster, id):
        cut_off(cluster)
        await cluster.ended(id, within_s=20.5)
        assert cluster.where(id) == []


@virtual
async def test_a_late_result_lets_a_dead_letter_continue(tmp_path):
    async with running(tmp_path, "queued") as (cluster, id):
        cut_off(cluster)
        await cluster.until(lambda: cluster.coordinator.state.deadletters.has_any(id), 20.5)
        cluster.connect("w1")
        await asyncio.sleep(5)  # The write is not stopped when its worker returns.
        finish_all(cluster)
        assert (await cluster.ended(id)).node_results == {"s0": RECEIPT}
        assert list(cluster.starts().values()) == [1]


@pytest.mark.parametrize("has_election", [False, True])
@virtual
async def test_a_retry_takes_the_late_result_of_a_failed_execution(tmp_path, has_election):
    async with running(tmp_path, "write") as (cluster, id):
        cut_off(cluster)
        if has_election:
            cluster.elect("v2")
        await cluster.ended(id, within_s=20.5)
        assert (await step_of(cluster, id)).in_doubt
        await asyncio.sleep(2)  # The record is flushed to the history.
        finish_all(cluster)
        cluster.connect("w1")
        await asyncio.sleep(2)
        cluster.elect("v1" if has_election else "v2")
        await asyncio.sleep(1)
        step = await step_of(cluster, id)
        assert (step.status, step.in_doubt, step.late_result.result) == ("failed", False, RECEIPT)
        await cluster.coordinator.operations.execute(id, RetryOperation())
        assert (await cluster.ended(id)).node_results == {"s0": RECEIPT}
        assert list(cluster.starts().values()) == [1]


@virtual
async def test_a_late_result_is_only_shown_after_an_operator_has_sent_the_write_again(tmp_path):
    async with running(tmp_path, "write") as (cluster, id):
        cut_off(cluster)
        await cluster.ended(id)
        finish_all(cluster)
        other = cluster.nodes["v2"].pool
        other.credits_max = 5
        await cluster.coordinator.operations.execute(id, RetryOperation())
        await cluster.until(lambda: other.frames)
        cluster.connect("w1")
        await asyncio.sleep(1)
        other.finish(next(iter(other.frames)), done(PLANS["write"], 0, b"\xa2r2"))
        assert (await cluster.ended(id)).node_results == {"s0": b"\xa2r2"}
        assert (await step_of(cluster, id)).late_result.result == RECEIPT


@virtual
async def test_a_write_that_never_started_is_not_in_doubt_once_its_worker_returns(tmp_path):
    async with running(tmp_path, "write") as (cluster, id):
        pool = cluster.workers["w1"].pool
        pool.unbegun.update(pool.frames)
        cut_off(cluster)
        await cluster.ended(id)
        cluster.connect("w1")
        await asyncio.sleep(1)
        step = await step_of(cluster, id)
        assert (step.in_doubt, "never sent" in step.late_result.error) == (False, True)


@virtual
async def test_a_terminated_write_is_stopped_when_its_worker_returns_to_another_leader(tmp_path):
    async with running(tmp_path, "write") as (cluster, id):
        cut_off(cluster)
        await cluster.coordinator.operations.execute(id, TerminateOperation())
        cluster.elect("v2")
        await asyncio.sleep(5)
        cluster.connect("w1")
        await cluster.until(lambda: not cluster.where(id), 1)


@virtual
async def test_the_lease_and_the_grace_period_are_settings(tmp_path):
    async with running(tmp_path, "write", "retried", worker_lease_s=6.0, write_grace_s=40.0) as found:
        cluster, write, retried = found
        cluster.elect("v2")  # A new leader applies its limits.
        await asyncio.sleep(1)
        cut_off(cluster)
        await asyncio.sleep(4.5)
        assert cluster.where(retried) == ["w1"]
        await cluster.until(lambda: cluster.coordinator.state.executions[retried].attempts[0].failures, 2)
        assert cluster.where(retried) == []
        await asyncio.sleep(32)
        assert write in cluster.coordinator.state.executions
        await cluster.ended(write, within_s=3)


@pytest.mark.parametrize("text", ["1.5", "10", "soon"])
def test_a_lease_that_workers_cannot_follow_is_refused(text):
    assert with_limits(Settings(), {"worker_lease_s": "5"}).limits.worker_lease_s == 5
    with pytest.raises(ValueError, match="worker_lease_s"):
        with_limits(Settings(), {"worker_lease_s": text})


@virtual
async def test_a_slow_unrepeatable_write_is_not_prefetched_and_does_not_starve(tmp_path):
    async with running(tmp_path, "write") as (cluster, _):
        pool = cluster.workers["w1"].pool
        for plan in ["write"] * 5 + ["read"] * 20:
            await cluster.start(plan)
        await asyncio.sleep(1)
        assert [frame.effect for frame in pool.frames.values()] == ["write"] * 2  # It has two slots.
        pool.finish(next(iter(pool.frames)), done(PLANS["write"], 0))  # This one took a millisecond.
        await asyncio.sleep(1)
        assert [frame.effect for frame in pool.frames.values()] == ["write"] * 2


async def test_only_a_closed_port_shows_that_a_process_has_died():
    with socket.create_server(("127.0.0.1", 0)) as never_accepts:
        address = f"127.0.0.1:{never_accepts.getsockname()[1]}"
        assert not await is_port_closed(address)
    assert await is_port_closed(address)


@virtual
async def test_a_write_is_stopped_before_its_business_key_is_freed(tmp_path):
    async with running(tmp_path) as (cluster,):
        options = StartOptions(business_key="order-1", on_conflict="queue")
        first, second = [await cluster.start("write", options=options) for _ in range(2)]
        await cluster.until(lambda: cluster.where(first))
        cut_off(cluster)
        cluster.nodes["v2"].pool.credits_max = 5
        await cluster.until(lambda: cluster.where(second), 21)
        assert cluster.where(first) == []


@virtual
async def test_a_retry_stops_the_write_that_has_outlasted_its_grace_period(tmp_path):
    async with running(tmp_path, "write") as (cluster, id):
        cut_off(cluster)
        await cluster.ended(id)
        cluster.connect("w1")
        await asyncio.sleep(2)
        [old] = frames = cluster.workers["w1"].pool.frames
        await cluster.coordinator.operations.execute(id, RetryOperation())
        await asyncio.sleep(1)
        assert len(frames) == 1
        assert old not in frames


@virtual
async def test_all_late_results_of_an_ended_execution_are_stored_promptly(tmp_path):
    async with running(tmp_path) as (cluster,):
        pool = cluster.workers["w1"].pool
        pool.credits_max = 400
        cluster.coordinator.leader.scheduler.workers["w1"].window = None
        id = await cluster.start("many")
        await cluster.until(lambda: len(pool.frames) == 130)
        cut_off(cluster)
        await cluster.ended(id, 40)
        for key in list(pool.frames):
            pool.finish(key, done(PLANS["many"], key[1], RECEIPT))
        cluster.connect("w1")
        await asyncio.sleep(5)
        steps = (await cluster.coordinator.executions.get(id, steps=True)).steps
        assert [step.in_doubt for step in steps] == [False] * 130


@pytest.mark.parametrize("is_silent", [False, True])
@virtual
async def test_removing_a_node_does_not_exceed_a_concurrency_limit(tmp_path, is_silent):
    async with running(tmp_path, "limited") as (cluster, first):
        second = await cluster.start("limited")
        cluster.nodes["v2"].pool.credits_max = 5
        if is_silent:
            cut_off(cluster)
            await asyncio.sleep(1.6)
        await cluster.remote.expel("w1")
        await cluster.until(lambda: cluster.where(second))
        assert cluster.where(first) == []


@virtual
async def test_adopted_http_requests_do_not_hold_back_a_write(tmp_path):
    async with running(tmp_path, "http", "http") as (cluster, *_):
        cluster.elect("v2")
        await asyncio.sleep(2)
        id = await cluster.start("write")
        await cluster.until(lambda: cluster.where(id), 1)


@virtual
async def test_http_requests_do_not_limit_the_writes_that_wait_for_the_network(tmp_path):
    async with running(tmp_path) as (cluster,):
        worker = cluster.workers["w1"]
        worker.pool.credits_max = 200
        cluster.coordinator.leader.scheduler.workers["w1"].window.size = 64

        def writes():
            return sum(frame.effect == "write" for frame in worker.pool.frames.values())

        worker.agent.set_pool(worker.pool, None, lambda: Occupancy(2 * writes(), extra_sync=2 * writes()))
        for plan in ["http"] * 20 + ["write"] * 30:
            await cluster.start(plan)
        await cluster.until(lambda: writes() == 30, 10)


@virtual
async def test_a_restarted_member_stays_up_until_the_writes_that_it_may_have_run_are_decided(tmp_path):
    async with running(tmp_path, "write") as (cluster, _):
        cut_off(cluster)
        cluster.depose()
        cluster.nodes["v1"].restart()
        cluster.net.connect("v1", "v2")
        cluster.elect("v2")
        await asyncio.sleep(0.5)
        cluster.nodes["v1"].agent.close()
        await asyncio.sleep(10)
        assert cluster.coordinator.leader.membership.members["v1"].up
        await cluster.until(lambda: not cluster.coordinator.leader.membership.members["v1"].up, 12)


@virtual
async def test_a_pause_of_its_worker_does_not_count_as_a_missed_heartbeat_of_a_write(tmp_path):
    async with running(tmp_path, "heartbeat") as (cluster, id):
        await asyncio.sleep(1.8)
        held, arrive = [], cluster.net._arrive
        cluster.net._arrive = lambda *sent: held.append(sent) if "w1" in sent[:2] else arrive(*sent)
        await asyncio.sleep(1.5)
        cluster.net._arrive = arrive
        for sent in held:
            arrive(*sent)
        await asyncio.sleep(1)
        assert cluster.where(id) == ["w1"]
        assert (await cluster.ended(id, 5)).error.code == "timeout"


@virtual
async def test_writes_that_were_fast_until_now_do_not_stay_queued_at_a_worker(tmp_path):
    async with running(tmp_path) as (cluster,):
        worker = cluster.workers["w1"]
        pool = worker.pool
        pool.credits_max, pool.behave = 100, lambda _: done(PLANS["write"], 0, RECEIPT)
        for _ in range(6):
            for id in [await cluster.start("write") for _ in range(20)]:
                await cluster.ended(id)
        pool.behave = stay_running
        for _ in range(20):
            await cluster.start("write")
        await asyncio.sleep(0.3)
        assert len(pool.frames) > 2

        def give_back(keys, **_):
            for key in keys:
                del pool.frames[key]
            lost = AttemptLoss("not_taken", "recalled", False, False)
            worker.agent.on_results([TaskOutcome(*key, None, lost) for key in keys])

        pool.give_back = give_back
        worker.agent.set_pool(pool, None, lambda: Occupancy(queued=list(pool.frames)[2:]))
        await asyncio.sleep(3)
        assert len(pool.frames) == 2


@pytest.mark.parametrize("is_resent", [False, True])
@virtual
async def test_a_late_success_after_a_resend_is_marked_as_unused(tmp_path, is_resent):
    async with running(tmp_path, "write") as (cluster, id):
        cut_off(cluster)
        await cluster.ended(id)
        finish_all(cluster)
        if is_resent:
            await cluster.coordinator.operations.execute(id, RetryOperation())
        cluster.connect("w1")
        await asyncio.sleep(2)
        assert (await step_of(cluster, id)).late_result.used is not is_resent


@virtual
async def test_a_held_back_write_is_sent_when_the_worker_has_no_queue_any_more(tmp_path):
    async with running(tmp_path) as (cluster,):
        worker, queued = cluster.workers["w1"], [("ended", 0, (), 1)]
        worker.agent.set_pool(worker.pool, None, lambda: Occupancy(queued=list(queued)))
        await asyncio.sleep(2)
        id = await cluster.start("write")
        await asyncio.sleep(2)
        assert cluster.where(id) == []
        queued.clear()
        await cluster.until(lambda: cluster.where(id), 2)
