"""Policies that the leader enforces: how long an attempt may wait for a worker, and how long it may be silent."""

from __future__ import annotations

import asyncio
import gc

from node.coordinator.state.executions.execution import Execution
from node.language.messages import RetryPolicy, StepPolicy
from node.worker.messages import TaskHeartbeat
from tests.unit.coordinator.plans import Seg, done, failed, make_plan, stopped, waits
from tests.unit.coordinator.rig import running
from tests.waiting import until


def one_step(**policy):
    return make_plan([Seg(effect="read", policy=StepPolicy(**policy))])


async def test_an_attempt_that_no_worker_takes_in_time_fails(tmp_path):
    plan = one_step(schedule_to_start_s=0.05)
    async with running(tmp_path, {"plan": plan}, capacity=0) as rig:
        view = await rig.run()
        assert (view.status, view.error.code) == ("failed", "schedule_to_start")
        assert rig.workers.seen == []


async def test_an_attempt_that_was_taken_in_time_goes_on(tmp_path):
    plan = one_step(schedule_to_start_s=0.05)
    async with running(tmp_path, {"plan": plan}, behave=lambda task: None) as rig:
        (view,) = await rig.engine.starts.start([rig.request()], wait_s=0.2)
        assert view.status == "running"
        (frame,) = rig.workers.running.values()
        rig.workers.finish(frame.task, failed("s0"))
        assert (await rig.engine.executions.get(view.id, wait_s=5)).error.code == "step_failed"


async def test_the_schedule_to_start_timer_does_not_retain_an_ended_execution(tmp_path):
    plan = one_step(schedule_to_start_s=3600.0)
    # left by other tests, some with the same ids
    others = [x for x in gc.get_objects() if type(x) is Execution]
    async with running(tmp_path, {"plan": plan}) as rig:
        ids = {(await rig.run()).id for _ in range(5)}
        await rig.engine.replica.flush()

        def are_freed() -> bool:
            gc.collect()
            return not any(
                type(x) is Execution and x.id in ids and not any(x is other for other in others)
                for x in gc.get_objects()
            )

        await until(are_freed, every_s=0.01)  # A store may still be writing the last one.


async def test_a_silent_attempt_is_stopped_and_its_details_go_to_the_next_one(tmp_path):
    plan = one_step(heartbeat_s=0.1, retry=RetryPolicy(max_attempts=2, initial_interval_s=0.001))
    async with running(tmp_path, {"plan": plan}, behave=lambda task: None) as rig:
        (view,) = await rig.engine.starts.start([rig.request()])
        await until(lambda: rig.workers.running, every_s=0)
        ((key, frame),) = rig.workers.running.items()
        for _ in range(4):
            rig.engine.leader.dispatcher.on_heartbeats([TaskHeartbeat(*key, b"\x07")])
            await asyncio.sleep(0.05)
        assert rig.workers.cancelled == [], "it was heard"
        await until(lambda: rig.workers.cancelled)
        rig.workers.finish(frame.task, stopped())
        await until(lambda: rig.workers.running)
        (again,) = rig.workers.running.values()
        assert again.task.heartbeat == b"\x07"
        history = await rig.engine.executions.history(view.id)
        assert [e.detail["code"] for e in history if e.type == "attempt_failed"] == ["timeout"]


async def test_a_long_heartbeat_timeout_does_not_delay_a_short_one(tmp_path):
    plans = {"patient": one_step(heartbeat_s=3600.0), "hasty": one_step(heartbeat_s=0.1)}
    async with running(tmp_path, plans, behave=lambda task: None) as rig, asyncio.timeout(10):
        await rig.engine.starts.start([rig.request("patient")])
        await until(lambda: rig.workers.running, every_s=0)
        (view,) = await rig.engine.starts.start([rig.request("hasty")])
        await until(lambda: rig.workers.cancelled)
        assert rig.workers.cancelled == [(view.id, 0, (), 1)]


async def test_heartbeats_of_undispatched_attempts_are_ignored(tmp_path):
    async with running(tmp_path, {"plan": one_step()}) as rig:
        rig.engine.leader.dispatcher.on_heartbeats([TaskHeartbeat("nobody", 0, (), 1, b"\x07")])
        assert (await rig.run()).status == "completed"


async def test_a_signal_that_a_failed_attempt_had_taken_goes_to_the_next_one(tmp_path):
    policy = StepPolicy(retry=RetryPolicy(max_attempts=2, initial_interval_s=0.001))
    plan = make_plan([Seg(effect="wait", policy=policy)])
    resumed = []

    def behave(task):
        if task.resume is None:
            return waits(plan, 0, "signal", name="go")
        resumed.append(task.resume)
        return failed("s0") if len(resumed) == 1 else done(plan, 0, b"\x01")

    async with running(tmp_path, {"plan": plan}, behave=behave) as rig:
        (view,) = await rig.engine.starts.start([rig.request()])
        await rig.engine.signals.send(view.id, "go", b"\x2a")
        assert (await rig.engine.executions.get(view.id, wait_s=5)).status == "completed"
        assert resumed == [b"\x81\xa7payload\x2a"] * 2
