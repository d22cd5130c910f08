"""Python steps of a tenant with an egress policy run only on workers that have a sandbox."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from node.coordinator.leader.scheduling import dispatcher
from node.coordinator.settings import Settings
from node.coordinator.state.feature_levels import LEVEL
from node.features.access.policies.state import PutPolicies
from node.features.executions.explanations.why import explain_execution
from node.language.messages import ControlPlan, StepPolicy
from node.worker.capabilities import WorkerCapabilities
from tests.transcripts import transcribed
from tests.unit.coordinator.plans import chain
from tests.unit.coordinator.rig import FakeWorkers, Rig, running, settle
from tests.waiting import until

CONNECT = 'permit (principal, action == Action::"connect", resource == Host::"a.example:443");'
SECRET = 'permit (principal, action == Action::"secret", resource);'


def of_type(step_type: str, number: int, policy: StepPolicy | None = None) -> ControlPlan:
    return replace(chain(1, level=2, policy=policy), step_types=(step_type,), hash=bytes([number]) * 32)


PLANS = {
    "python": of_type("pay_out", 1),
    "task": of_type("task", 2),
    "function": of_type("code", 6),
    "http": of_type("http", 3),
    "hedged": of_type("pay_out", 4, StepPolicy(hedge=True)),
    "hurried": of_type("pay_out", 5, StepPolicy(schedule_to_start_s=0.001)),
}


@contextlib.asynccontextmanager
async def without_sandbox(directory: Path) -> AsyncIterator[Rig]:
    settings = Settings(hedge_share=1.0, hedge_retry_s=0.001)
    async with running(directory, PLANS, level=LEVEL, settings=settings) as rig:
        rig.engine.leader.scheduler.workers["w1"].capabilities = WorkerCapabilities(
            why_no_sandbox="bwrap is not installed"
        )
        yield rig


def add(rig: Rig, id: str, *, has_walls: bool = True) -> FakeWorkers:
    """Attach a worker that never finishes its tasks."""
    workers = FakeWorkers(rig.engine, lambda task: None, id=id)
    rig.engine.leader.roster.attach(id, workers, capacity=50)
    rig.engine.leader.scheduler.workers[id].capabilities = WorkerCapabilities(has_sandbox=has_walls)
    return workers


async def put(rig: Rig, text: str, tenant: str = "default") -> None:
    known = rig.engine.state.rights.texts.get(tenant)
    await rig.engine.commands.propose(PutPolicies(tenant, text, known.revision if known else 0, "ada"))
    await settle()


async def start(rig: Rig, plan: str = "python") -> str:
    request = rig.request(plan)
    await rig.engine.starts.start([request])
    await settle()
    return request.execution_id


@pytest.mark.parametrize(("owner", "plan"), [("default", "python"), ("*", "task"), ("default", "function")])
async def test_a_python_step_waits_for_a_sandboxed_worker_and_reports_what_is_missing(tmp_path, owner, plan):
    async with without_sandbox(tmp_path) as rig:
        await put(rig, CONNECT, owner)
        id = await start(rig, plan)
        assert not rig.workers.seen
        [reason] = (await explain_execution(rig.engine, id)).reasons
        assert reason.code == "no_walls"
        assert reason.text == transcribed("w1", "bwrap")
        assert (await rig.run("http")).status == "completed"
        sandboxed = add(rig, "w2")
        await settle()
        assert [task.execution_id for task in sandboxed.seen] == [id]


async def test_other_rules_and_other_tenants_rules_require_no_sandbox(tmp_path):
    async with without_sandbox(tmp_path) as rig:
        await put(rig, SECRET)
        await put(rig, CONNECT, "shop")
        assert (await rig.run("python")).status == "completed"


async def test_queued_steps_keep_their_order_when_an_egress_policy_is_added_and_removed(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(dispatcher, "_REQUEUE_BATCH_SIZE", 2)
    async with without_sandbox(tmp_path) as rig:
        rig.engine.leader.roster.set_capacity("w1", 0)
        ids = [await start(rig) for _ in range(5)]
        await put(rig, CONNECT)
        rig.engine.leader.roster.set_capacity("w1", 10)
        await settle()
        assert not rig.workers.seen
        await put(rig, "")
        assert [task.execution_id for task in rig.workers.seen] == ids


async def test_a_step_that_times_out_in_the_queue_reports_the_missing_sandbox(tmp_path):
    async with without_sandbox(tmp_path) as rig:
        await put(rig, CONNECT)
        assert (await rig.run("hurried")).error.message == transcribed("default")


async def test_a_hedged_copy_also_runs_in_a_sandbox(tmp_path):
    async with without_sandbox(tmp_path) as rig:
        for _ in range(20):
            await rig.run("hedged")
        await put(rig, CONNECT)
        first, second = add(rig, "w2"), add(rig, "w3")  # w1 has the most free capacity
        await start(rig, "hedged")
        await until(lambda: len(rig.workers.seen) + len(first.seen) + len(second.seen) == 22)
        assert (len(first.seen), len(second.seen)) == (1, 1)
