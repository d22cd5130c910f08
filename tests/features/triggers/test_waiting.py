"""Runs that wait for others."""

from __future__ import annotations

import asyncio

from msgspec.structs import replace

from node.coordinator.operations import RetryOperation
from node.coordinator.state.executions.execution import Gate
from node.coordinator.state.invariants import check_invariants
from node.language.messages import Concurrency
from tests.features.triggers import rig
from tests.unit.coordinator.dispatch_rig import stay_running, virtual
from tests.unit.coordinator.plans import done


@virtual
async def test_a_run_that_failed_before_it_started_waits_again_when_retried(tmp_path, monkeypatch):
    one = Concurrency(1, "'till'", "queue")
    monkeypatch.setattr(rig, "WORK", replace(rig.WORK, concurrency=one))
    monkeypatch.setattr(rig, "TOLD", replace(rig.TOLD, concurrency=one, max_execution_time_s=600.0))
    async with rig.scheduled(tmp_path, behave=stay_running) as c:
        await c.put("import", when={"cron": "0 2 * * *"})
        await c.put("report", workflow="told", when={"cron": "1 2 * * *"})
        await c.sleep_until("2023-11-15T02:01:05Z")
        await asyncio.sleep(620.0)
        [line] = await c.lines("report")
        assert line.status == "failed"
        coordinator = c.cluster.coordinator
        await coordinator.operations.execute(line.execution_id, RetryOperation())
        run = coordinator.state.executions[line.execution_id]
        assert (run.gate, run.attempts) == (Gate.SLOT, {})
        check_invariants(coordinator.state)
        pool = c.cluster.nodes["v1"].pool
        pool.behave = lambda task: done(rig.TOLD, 0)
        for key in list(pool.frames):
            pool.finish(key, done(rig.WORK, 0))
        await asyncio.sleep(5.0)
        assert [line.status for line in await c.lines("report")] == ["completed"]


@virtual
async def test_the_execution_timeout_counts_from_when_the_run_starts(tmp_path, monkeypatch):
    monkeypatch.setattr(rig, "TOLD", replace(rig.TOLD, max_execution_time_s=600.0))
    async with rig.scheduled(tmp_path, behave=stay_running) as c:
        await c.put("import", when={"cron": "0 2 * * *"})
        await c.put("report", workflow="told", when={"cron": "0 2 * * *"}, after=["import"])
        await c.sleep_until("2023-11-15T02:00:05Z")
        await asyncio.sleep(700.0)
        [line] = await c.lines("report")
        assert c.cluster.coordinator.state.executions[line.execution_id].gate == Gate.AFTER
        pool = c.cluster.nodes["v1"].pool
        for key in list(pool.frames):
            pool.finish(key, done(rig.WORK, 0))
        await asyncio.sleep(590.0)
        assert [line.status for line in await c.lines("report")] == [""]
        await asyncio.sleep(20.0)
        assert [line.status for line in await c.lines("report")] == ["failed"]


@virtual
async def test_a_run_that_shares_a_concurrency_key_with_its_workflow_does_not_wait_for_itself(
    tmp_path, monkeypatch
):
    one = Concurrency(1, "'till'", "queue")
    monkeypatch.setattr(rig, "WORK", replace(rig.WORK, concurrency=one))
    async with rig.scheduled(tmp_path, behave=stay_running) as c:
        turns = {"key": "'till'", "on_full": "queue"}
        await c.put("a", when={"cron": "0 2 * * *"}, concurrency=turns)
        await c.put("b", when={"cron": "0 2 * * *"}, concurrency=turns)
        await c.sleep_until("2023-11-15T02:00:05Z")
        state = c.cluster.coordinator.state
        assert [x.gate for x in state.executions.values()] == [Gate.OPEN, Gate.TURN]
        check_invariants(state)
        c.cluster.nodes["v1"].pool.behave = lambda task: done(rig.WORK, 0)
        for key in list(c.cluster.nodes["v1"].pool.frames):
            c.cluster.nodes["v1"].pool.finish(key, done(rig.WORK, 0))
        await asyncio.sleep(5.0)
        assert not state.executions
