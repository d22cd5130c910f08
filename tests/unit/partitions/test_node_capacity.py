"""The partitions of a node share its slots, its reserved resources and its other limits."""

from __future__ import annotations

import asyncio

import pytest

from node.language.messages import ResourceSize
from node.worker.autoscaling.runner_budget import CLAIM_S, IDLE_S, RunnerBudget, deal_slots
from node.worker.resource_limits import limiter as limiter_module
from node.worker.resource_limits.cgroups import CgroupsUnavailable
from node.worker.settings import WorkerSettings
from node.worker.shared_limit import SharedLimit


@pytest.mark.parametrize(
    ("slots", "claims", "sizes", "shares"),
    [
        (8, [0], [1], [8]),
        (8, [0, 0], [8, 1], [8, 1]),
        (8, [0, 1], [8, 1], [7, 1]),
        (8, [8, 0], [7, 1], [8, 1]),
        (8, [0, 8], [7, 1], [1, 8]),
        (8, [8, 8], [1, 8], [4, 4]),
        (8, [8, 2, 8], [1, 1, 8], [3, 2, 3]),
        (8, [0, 0], [3, 5], [3, 5]),
        (2, [2, 2, 2], [2, 1, 1], [1, 1, 1]),
    ],
)
def test_slots_are_dealt_equally_up_to_each_claim(slots, claims, sizes, shares) -> None:
    assert deal_slots(slots, claims, sizes) == shares


class Pool:
    has_ready_runner = True
    shared_tasks = finished = 0

    def __init__(self, slots: int) -> None:
        self.slots = slots

    @property
    def is_in_use(self) -> bool:
        return self.shared_tasks > 0

    def resize(self, slots: int) -> None:
        self.slots = slots

    def stop_runners(self) -> None:
        self.slots = 0


async def test_a_partition_borrows_slots_while_it_has_work() -> None:
    budget, default, eu = RunnerBudget(4), Pool(4), Pool(0)
    for pool in (default, eu):
        budget.add(pool, lambda slots: None)
    start = asyncio.get_running_loop().time()

    def sizes_at(*seconds: float) -> tuple[int, int]:
        for each in seconds:
            budget.check(start + each)
        return default.slots, eu.slots

    assert sizes_at(0) == (4, 0)
    eu.on_first_task()
    assert eu.slots == 1
    eu.shared_tasks = 100
    assert sizes_at(1) == (4, 1)
    assert sizes_at(2) == (1, 4)
    default.shared_tasks = 100
    assert sizes_at(3, 4) == (2, 2)
    eu.shared_tasks = 0
    assert sizes_at(5) == (2, 2)
    assert sizes_at(5 + CLAIM_S) == (4, 1)
    default.shared_tasks, eu.finished = 0, 1
    assert sizes_at(IDLE_S, IDLE_S + 10) == (4, 1)
    assert sizes_at(3 * IDLE_S) == (4, 0)


async def test_freed_resources_go_to_the_pool_that_has_waited_longest(monkeypatch) -> None:
    def no_cgroups() -> None:
        raise CgroupsUnavailable("not in this test")

    monkeypatch.setattr(limiter_module, "CgroupManager", no_cgroups)
    offer = {"cpu": 3000, "memory": 3 << 20, "gpu": 1}
    limiter = limiter_module.ResourceLimiter(WorkerSettings(resources=offer), 1)
    gpu, cpu = ResourceSize(1000, 1 << 20, (("gpu", 1),)), ResourceSize(1000, 1 << 20, ())
    busy, waiting, other = asyncio.Event(), asyncio.Event(), asyncio.Event()
    assert limiter.request(busy.set, gpu)
    limits = limiter.reserve(gpu)
    assert not limiter.request(waiting.set, gpu)
    assert limiter.request(other.set, cpu)
    limits.end(0)
    limiter.release(limits)
    assert not limiter.request(busy.set, gpu)
    await asyncio.wait_for(waiting.wait(), 5)
    assert limiter.request(waiting.set, gpu)


def test_a_partition_gets_what_is_free_of_a_limit_and_at_least_an_equal_share() -> None:
    used = [0]
    default, eu = SharedLimit(lambda: 0), SharedLimit(lambda: used[0])
    eu.join(default)
    for used[0], part in ((0, 16), (3, 13), (16, 8)):
        assert default.part_of(16) == part
    eu.leave()
    assert default.part_of(16) == 16
