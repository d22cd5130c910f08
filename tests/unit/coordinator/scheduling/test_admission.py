"""Admission control under overload: starts stop first, then signals, then dispatch when the reserve is used up."""

from __future__ import annotations

import asyncio

import pytest

from node.coordinator.leader.admission.controller import AdmissionController
from node.coordinator.settings import Settings
from node.coordinator.state.auth.access import AccessLimits, Quota
from node.errors import Overloaded
from node.features import schema
from tests.unit.coordinator.plans import chain, done
from tests.unit.coordinator.rig import running


class FakeLoad:
    """A fake inbox and scheduler that report the given load."""

    def __init__(self, *, commands: int = 0, size: int = 0, waiting: int = 0, running: int = 0) -> None:
        self.inbox_commands = commands
        self.inbox_bytes = size
        self.far_requests = 0
        self.running = running
        self.waiting = waiting

    def __len__(self) -> int:
        return self.waiting

    def waiting_of(self, tenant: str) -> int:
        return self.waiting if tenant == "a" else 0


def admission(figures: FakeLoad, **limits: int) -> AdmissionController:
    return AdmissionController(Settings(**limits), figures, figures)


def refused(limit: str, error: Overloaded | None) -> None:
    assert error is not None
    assert error.limit == limit
    assert limit in error.message
    assert error.retry_after_s > 0


def test_a_tenant_at_its_limit_is_refused_and_the_others_are_not():
    state = schema().state()
    state.count_live("a", 3, 500)
    limits = {"executions_live_per_tenant_max": 3}
    refused("executions_live_per_tenant_max", admission(FakeLoad(), **limits).start_refusal(state, "a", 0))
    assert admission(FakeLoad(), **limits).start_refusal(state, "b", 0) is None
    refused(
        "state_bytes_per_tenant_max",
        admission(FakeLoad(), state_bytes_per_tenant_max=500).start_refusal(state, "a", 0),
    )
    full = admission(FakeLoad(waiting=7), tasks_queued_per_tenant_max=7)
    refused("tasks_queued_per_tenant_max", full.start_refusal(state, "a", 0))
    assert full.start_refusal(state, "b", 0) is None


def test_a_tenant_quota_overrides_the_default_limit():
    state = schema().state()
    state.count_live("a", 3, 500)
    state.count_live("b", 3, 500)
    limits = AccessLimits()
    for quota, limit in (
        (Quota(executions_live_max=3), "executions_live_per_tenant_max"),
        (Quota(state_bytes_max=500), "state_bytes_per_tenant_max"),
        (Quota(tasks_queued_max=7), "tasks_queued_per_tenant_max"),
    ):
        state.access.set_quota("a", quota, limits)
        refused(limit, admission(FakeLoad(waiting=7)).start_refusal(state, "a", 0))
        assert admission(FakeLoad(waiting=7)).start_refusal(state, "b", 0) is None
    state.access.set_quota("a", Quota(executions_live_max=4), limits)
    assert admission(FakeLoad(), executions_live_per_tenant_max=1).start_refusal(state, "a", 0) is None


def test_a_rejection_names_the_cluster_wide_limit_that_was_reached():
    state = schema().state()
    state.held = 1000
    refused(
        "tasks_queued_max", admission(FakeLoad(waiting=9), tasks_queued_max=9).start_refusal(state, "b", 0)
    )
    refused("state_bytes_max", admission(FakeLoad(size=1), state_bytes_max=1001).start_refusal(state, "b", 0))
    refused("history_waiting_max", admission(FakeLoad(), history_waiting_max=5).start_refusal(state, "b", 5))
    refused(
        "inbox_commands_max",
        admission(FakeLoad(commands=5), inbox_commands_max=5).start_refusal(state, "b", 0),
    )
    refused(
        "executions_live_max",
        admission(FakeLoad(commands=5), executions_live_max=5).start_refusal(state, "b", 0),
    )


def test_starts_stop_before_signals_and_signals_before_dispatch():
    figures = FakeLoad(running=10)
    controller = admission(figures, state_bytes_max=1_000_000, reserve_bytes=400_000)
    seen = []
    state = schema().state()
    for held in (0, 999_999, 1_000_000, 1_199_999, 1_200_000, 1_380_000, 1_395_000, 2_000_000):
        state.held = held
        hand_outs = controller.dispatch_allowance(state)
        seen.append(
            (
                controller.start_refusal(state, "a", 0) is None,
                controller.signal_refusal(state) is None,
                hand_outs is None or hand_outs > 0,
            )
        )
    assert seen == [
        (True, True, True),
        (True, True, True),
        (False, True, True),
        (False, True, True),
        (False, False, True),
        (False, False, True),
        (False, False, False),
        (False, False, False),
    ]
    assert controller.refused == {"state_bytes_max": 10}


def test_running_tasks_count_against_the_reserve_but_one_task_may_always_run():
    figures = FakeLoad(running=0)
    controller = admission(figures, state_bytes_max=1000, reserve_bytes=100_000)
    for _ in range(200):
        controller.record_report_size(10_000)
    state = schema().state()
    state.held = 50_000
    assert controller.dispatch_allowance(state) == 5
    figures.running = 4
    assert controller.dispatch_allowance(state) == 1
    figures.running = 5
    assert controller.dispatch_allowance(state) == 0
    figures.running, state.held = 0, 10_000_000
    assert controller.dispatch_allowance(state) == 1


async def test_a_full_engine_rejects_starts_and_finishes_accepted_executions(tmp_path):
    """Values fill the memory beyond the reserve. Accepted executions still finish, one task at a time."""
    plan = chain(2, effect="read")
    settings = Settings(state_bytes_max=20_000, reserve_bytes=2_000)

    def behave(task):
        return done(plan, task.segment, b"\xc5\x10\x00" + bytes(4096)) if task.segment == 0 else done(plan, 1)

    async with running(tmp_path, {"plan": plan}, behave=behave, settings=settings, capacity=8) as rig:
        held, rig.workers.behave = rig.workers.behave, lambda task: None
        [*first] = await rig.engine.starts.start([rig.request() for _ in range(30)])
        rig.workers.behave = held
        for frame in list(rig.workers.running.values()):
            rig.workers.finish(frame.task, behave(frame.task))
        out_at_most = 0
        refusals = []
        for _ in range(2000):
            await asyncio.sleep(0)
            if rig.engine.replica.state.held > 22_000:
                out_at_most = max(out_at_most, rig.engine.leader.scheduler.running)
                refusals += await rig.engine.starts.start([rig.request()])
            if not rig.engine.replica.state.executions:
                break
        assert rig.engine.replica.state.executions == {}
        assert refusals
        assert all(isinstance(answer, Overloaded) for answer in refusals)
        assert rig.engine.stats()["admission"]["refused_by_limit"]["state_bytes_max"] == len(refusals)
        assert not any(isinstance(answer, Exception) for answer in first)


async def test_a_signal_is_refused_when_half_of_the_reserve_is_gone(tmp_path):
    plan = chain(1)
    async with running(tmp_path, {"plan": plan}, behave=lambda task: None) as rig:
        [view] = await rig.engine.starts.start([rig.request()])
        rig.engine.leader.admission._settings = Settings(state_bytes_max=0, reserve_bytes=0)
        with pytest.raises(Overloaded) as refusal:
            await rig.engine.signals.send(view.id, "go", b"\xc0")
        assert refusal.value.limit == "state_bytes_max"
        cancelled = await rig.engine.operations.cancel(view.id)
        assert cancelled.status == "cancelling", "never refused"
