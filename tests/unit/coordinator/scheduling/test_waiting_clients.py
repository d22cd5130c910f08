"""Admission control for clients that wait for a result."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from node.authorization.caller import Caller, acting_as
from node.coordinator.leader.admission.waiting_clients import BURST_S, CALM_S, TREND_S, WaitingClients
from node.errors import Overloaded
from node.language.messages import StepPolicy
from tests.unit.coordinator.dispatch_rig import Cluster as Workers
from tests.unit.coordinator.dispatch_rig import cluster_of, stay_running, virtual
from tests.unit.coordinator.plans import Seg, make_plan

READ = make_plan([Seg(effect="read")], name="read")
GPU = make_plan([Seg(effect="read", policy=StepPolicy(queue="gpu"))], name="gpu")
PLANS = {"read": READ, "gpu": GPU}
DEFAULT = frozenset({"default"})
TREND_INTERVAL_S = 1.01 * TREND_S
"""The time needed to see whether the number of waiting clients is falling."""


class Cluster:
    """Fake workers with capacity for 8 tasks. `waits_since` is when the oldest task was queued."""

    def __init__(self) -> None:
        self.inspector = self
        self.running = 0
        self.commands_pending = 0
        self.waits_since: float | None = None

    def capacity_for(self, queues: object) -> int:
        return 8

    def oldest(self) -> dict[str, float]:
        return {} if self.waits_since is None else {"default": self.waits_since}


class Rig:
    def __init__(self, least: int = 10) -> None:
        self.cluster = Cluster()
        self.refused: dict[str, int] = {}
        self.now = 100.0
        self.clients = WaitingClients(self.cluster, self.cluster, least, self.refused)  # type: ignore[arg-type]
        self.leave: list = []

    def come(self, count: int, queues: frozenset[str] = DEFAULT) -> int:
        """Send `count` clients at once, and return how many were admitted."""
        let_in = 0
        for _ in range(count):
            try:
                self.leave.append(self.clients.admit(queues, self.now, self.now))
                let_in += 1
            except Overloaded:
                continue
        return let_in

    def after(self, seconds: float, waits_s: float, count: int) -> int:
        """Advance by `seconds`, set the age of the oldest task to `waits_s`, and call `come`."""
        self.now += seconds
        self.cluster.waits_since = self.now - waits_s
        return self.come(count)

    def go(self, count: int) -> None:
        for _ in range(count):
            self.leave.pop()()


def test_all_clients_are_admitted_while_nothing_is_queued():
    assert Rig().come(1000) == 1000


def test_a_burst_is_admitted_and_sustained_overload_is_rejected():
    rig = Rig()
    assert rig.after(0.0, waits_s=0.01, count=500) == 500
    assert rig.after(0.1, waits_s=0.05, count=5) == 5
    assert rig.after(TREND_INTERVAL_S, waits_s=0.05, count=5) == 0
    assert rig.refused == {"clients_waiting_min": 5}


@pytest.mark.parametrize(("more", "let_in"), [(10, 5), (20, 0)])
def test_a_steeply_growing_queue_is_detected_as_overload_sooner(more, let_in):
    rig = Rig(least=0)
    assert rig.after(0.0, waits_s=0.0, count=60) == 60
    assert rig.after(0.0, waits_s=0.05, count=more) == more
    assert rig.after(1.01 * BURST_S, waits_s=0.08, count=5) == let_in


def test_starts_delayed_by_a_pause_are_admitted_while_the_queue_is_short():
    rig = Rig(least=0)
    assert rig.after(0.0, waits_s=0.2, count=10) == 10
    assert rig.after(1.01 * BURST_S, waits_s=0.2, count=6) == 6


def test_after_a_pause_all_are_admitted_while_the_number_of_waiting_clients_falls():
    rig = Rig()
    assert rig.after(0.0, waits_s=0.0, count=500) == 500
    assert rig.after(TREND_INTERVAL_S, waits_s=0.2, count=1) == 1
    for _ in range(4):
        rig.go(100)
        assert rig.after(TREND_INTERVAL_S, waits_s=0.2, count=50) == 50
    assert rig.after(TREND_INTERVAL_S, waits_s=0.2, count=50) == 0


def test_a_minimum_is_always_admitted_until_the_first_rejection():
    rig = Rig(least=10)
    assert rig.after(0.0, waits_s=60.0, count=10) == 10
    assert rig.after(TREND_INTERVAL_S, waits_s=60.0, count=1) == 1, "it may be a burst"
    assert rig.after(TREND_INTERVAL_S, waits_s=60.0, count=20) == 0
    rig.go(2)
    assert rig.come(1) == 0, "now only those whose task a worker takes at once"
    rig.go(2)
    assert rig.come(5) == 1
    assert rig.after(CALM_S + 0.1, waits_s=60.0, count=2) == 2


def test_during_overload_an_empty_queue_admits_only_up_to_the_workers_capacity():
    rig = Rig(least=0)
    assert rig.after(0.0, waits_s=1.0, count=9) == 9
    assert rig.after(TREND_INTERVAL_S, waits_s=1.0, count=1) == 0
    rig.cluster.waits_since, rig.cluster.running = None, 5
    assert rig.come(1) == 1, "those under way wait for timers or signals"
    rig.cluster.commands_pending = 3
    assert rig.come(1) == 0


@virtual
async def test_a_prefetch_window_shrunk_by_a_pause_does_not_limit_admission(tmp_path):
    async with cluster_of(tmp_path, PLANS) as cluster:
        await asyncio.sleep(1)
        scheduler = cluster.coordinator.leader.scheduler
        worker = scheduler.workers["v1"]
        worker.window.on_attempt_ended(1.0, 0.02, 0.0, 1, 1.0)
        assert (worker.prefetch_limit, scheduler.inspector.capacity_for(DEFAULT)) == (3, 7)


def test_clients_of_other_queues_are_not_affected():
    rig = Rig(least=3)
    assert rig.after(0.0, waits_s=60.0, count=20) == 20
    assert rig.after(TREND_INTERVAL_S, waits_s=60.0, count=20) == 0
    assert rig.come(20, frozenset({"gpu"})) == 20


async def refused_of(cluster: Workers, count: int, **request: Any) -> list[Overloaded]:
    """Send `count` waiting clients in sequence, and return the errors of the rejected ones."""

    async def waits(number: int) -> object:
        await asyncio.sleep(number * 0.01)
        [answer] = await cluster.coordinator.starts.start([cluster.request("read", **request)], wait_s=2.0)
        return answer

    answers = await asyncio.gather(*(waits(number) for number in range(count)))
    return [answer for answer in answers if isinstance(answer, Overloaded)]


@virtual
async def test_a_start_without_waiting_is_queued_regardless_of_the_backlog(tmp_path):
    async with cluster_of(tmp_path, PLANS, behave=stay_running, clients_waiting_min=4) as cluster:
        await cluster.coordinator.starts.start([cluster.request("read") for _ in range(500)])
        await asyncio.sleep(1)
        refused = await refused_of(cluster, 60)
        assert 0 < len(refused) < 60
        assert (refused[0].limit, "wait_s" in refused[0].message) == ("clients_waiting_min", True)
        views = await cluster.coordinator.starts.start([cluster.request("read") for _ in range(500)])
        assert not [view for view in views if isinstance(view, Exception)]
        batch = await cluster.coordinator.starts.start(
            [cluster.request("read") for _ in range(2)], wait_s=0.5
        )
        assert not [view for view in batch if isinstance(view, Exception)]


@virtual
async def test_the_limit_applies_to_a_tenants_registered_workflow(tmp_path):
    async with cluster_of(tmp_path, PLANS, behave=stay_running, clients_waiting_min=4) as cluster:
        with acting_as(Caller("token:1", "shop", "operator", "token")):
            await cluster.coordinator.workflows.register(workflow_id="w", payload=b"read")
        await cluster.coordinator.starts.start([cluster.request("read") for _ in range(500)])
        await asyncio.sleep(1)
        assert 0 < len(await refused_of(cluster, 60, workflow=None, workflow_id="w", tenant="shop")) < 60
