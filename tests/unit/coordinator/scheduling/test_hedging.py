"""Hedging: which attempts get a second worker, which result counts, and that one failed copy does not
affect the other.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.coordinator.leader.scheduling.hedging import RecentDurations
from node.coordinator.settings import Settings
from node.features.executions.explanations.why import explain_execution
from node.language.messages import ControlPlan, SegmentResult, StepPolicy, Task
from node.worker.messages import AttemptLoss
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import chain, done, failed, retrying
from tests.unit.coordinator.rig import FakeWorkers, Rig, running
from tests.waiting import until

HEDGED = chain(1, level=2, policy=StepPolicy(hedge=True))
WRITES = chain(1, effect="write", level=2, policy=StepPolicy(hedge=True))


class TwoWorkers:
    """A coordinator with two workers. The first gets every task, and the second only hedged copies."""

    def __init__(self, rig: Rig, other: FakeWorkers, plan: ControlPlan) -> None:
        self.rig = rig
        self.first = rig.workers
        self.other = other
        self.plan = plan

    async def stuck(self) -> tuple[asyncio.Task[object], Task]:
        """Start an execution whose task keeps running on the first worker."""
        self.first.behave = lambda task: None
        before = len(self.first.seen)
        run = asyncio.ensure_future(self.rig.run())
        await until(lambda: len(self.first.seen) > before)
        return run, self.first.seen[-1]

    async def hedged(self) -> tuple[asyncio.Task[object], Task]:
        """Start an execution, and wait until both workers have its task."""
        run, task = await self.stuck()
        await until(lambda: self.other.running)
        assert self.other.seen[-1] == task
        return run, task

    def result(self) -> SegmentResult:
        return done(self.plan, 0, b"\x07")

    @property
    def dropped(self) -> int:
        return self.rig.engine.replica.dropped_total


@contextlib.asynccontextmanager
async def two_workers(
    directory: Path, plan: ControlPlan = HEDGED, *, quick: int = 20, **settings: float
) -> AsyncIterator[TwoWorkers]:
    """Yield two workers after `quick` attempts have completed immediately."""
    settings = {"hedge_share": 1.0, "hedge_retry_s": 0.001} | settings
    async with running(directory, {"plan": plan}, settings=Settings(**settings)) as rig:  # type: ignore[arg-type]
        for _ in range(quick):
            await rig.run()
        other = FakeWorkers(rig.engine, lambda task: None, id="w2")
        rig.engine.leader.roster.attach("w2", other, capacity=5)
        yield TwoWorkers(rig, other, plan)


async def test_the_first_result_counts_and_the_slower_worker_is_told_to_stop(tmp_path):
    async with two_workers(tmp_path) as m:
        run, task = await m.hedged()
        why = await explain_execution(m.rig.engine, task.execution_id)
        assert why.reasons[0].text == transcribed("w1", "w2")
        m.other.finish(task, m.result())
        view = await run
        assert (view.status, view.node_results) == ("completed", {"s0": b"\x07"})
        assert [key[0] for key in m.first.cancelled] == [task.execution_id]
        assert m.rig.engine.stats()["hedges_total"] >= 1
        dropped = m.dropped
        m.first.finish(task, done(m.plan, 0, b"\x08"))
        await until(lambda: m.dropped > dropped)
        assert (await m.rig.engine.executions.get(task.execution_id)).node_results == {"s0": b"\x07"}
        assert m.rig.engine.leader.scheduler.running == 0


async def test_a_distant_hedge_deadline_does_not_delay_earlier_ones(tmp_path):
    async with two_workers(tmp_path) as m:
        hedging = m.rig.engine.leader.hedging
        hedging._due.append((asyncio.get_running_loop().time() + 1000.0, ("x", 0, (), 1)))
        hedging._set_alarm()
        run, task = await m.hedged()
        m.other.finish(task, m.result())
        await run


async def test_nobody_is_told_to_stop_before_the_result_is_committed(tmp_path):
    async with two_workers(tmp_path) as m:
        run, task = await m.hedged()
        m.rig.log.held = True
        m.other.finish(task, m.result())
        await until(lambda: m.rig.log._queue)
        assert m.first.cancelled == []
        m.rig.log.held = False
        m.rig.log.commit()
        await run
        assert len(m.first.cancelled) == 1


@pytest.mark.parametrize(
    "end",
    [
        failed(),
        AttemptLoss("runner_died", "gone", True, True),
        AttemptLoss("not_taken", "full", False, False),
    ],
)
async def test_when_one_of_the_two_fails_the_other_one_decides(tmp_path, end):
    plan = chain(1, level=2, policy=StepPolicy(hedge=True, retry=retrying(1).retry))
    async with two_workers(tmp_path, plan) as m:
        run, task = await m.hedged()
        m.other.finish(task, end)
        await until(
            lambda: not m.rig.engine.leader.scheduler.assignments.has("w2", (task.execution_id, 0, (), 1))
        )
        m.first.finish(task, m.result())
        view = await run
        assert view.status == "completed"
        journal = (await m.rig.engine.executions.find(view.id)).journal
        assert [entry.attempt for entry in journal if entry.error is not None] == []


async def test_losing_a_worker_does_not_lose_an_attempt_that_another_worker_has(tmp_path):
    async with two_workers(tmp_path) as m:
        run, task = await m.hedged()
        m.rig.engine.leader.roster.detach("w1", "lease ended")
        m.other.finish(task, m.result())
        assert (await run).status == "completed"
        assert len(m.other.seen) == 1


async def test_an_attempt_is_dispatched_again_when_both_copies_are_lost(tmp_path):
    async with two_workers(tmp_path) as m:
        run, task = await m.hedged()
        m.other.behave = lambda task: m.result()
        m.rig.engine.leader.roster.detach("w1", "lease ended")
        m.other.finish(task, AttemptLoss("runner_died", "gone", True, False))
        assert (await run).status == "completed"
        assert m.other.seen[-1].attempt == task.attempt + 1


async def test_a_worker_that_reports_a_copy_it_was_not_given_is_told_to_stop(tmp_path):
    async with two_workers(tmp_path) as m:
        run, task = await m.hedged()
        leader = m.rig.engine.leader
        key = (task.execution_id, task.segment, task.path, task.attempt)
        leader.roster.attach("w3", FakeWorkers(m.rig.engine, lambda task: None, id="w3"), capacity=1)
        assert [leader.recovery.adopt(worker, [key], []) for worker in ("w1", "w2", "w3")] == [[], [], [key]]
        m.first.finish(task, m.result())
        await run


async def test_writes_have_one_worker_whatever_their_policy_says(tmp_path):
    async with two_workers(tmp_path, WRITES) as m:
        run, task = await m.stuck()
        assert m.rig.engine.leader.hedging.dispatched_at == {}
        m.first.finish(task, m.result())
        await run
        assert m.other.seen == []


async def test_hedging_is_limited_to_the_configured_share_of_attempts(tmp_path):
    async with two_workers(tmp_path, hedge_share=0.01, quick=30) as m:
        leader = m.rig.engine.leader
        leader.hedging._tokens = 1.0
        runs = [await m.stuck() for _ in range(5)]
        await until(lambda: m.other.seen)
        assert leader.hedging._tokens < 1.0
        for run, task in runs:
            m.first.finish(task, m.result())
            await run
        assert len(m.other.seen) == 1


def test_the_p95_needs_a_sample_and_follows_the_last_attempts():
    durations = RecentDurations()
    for number in range(19):
        durations.add(float(number))
    assert durations.p95_s(20) is None
    for number in range(19, 100):
        durations.add(float(number))
    assert 90.0 <= (durations.p95_s(20) or 0.0) <= 95.0
    for _ in range(200):
        durations.add(1.0)
    assert durations.p95_s(20) == 1.0
