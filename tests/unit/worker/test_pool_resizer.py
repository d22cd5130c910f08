"""Tests that the number of runners follows the load of their pool."""

from __future__ import annotations

import asyncio

from node.worker.autoscaling.pool_resizer import SHRINK_AFTER_S, follow_load, slot_bounds
from tests.sim.coordinator.runtime.virtual_loop import run


class Pool:
    slots = 1
    load = 0.0

    def demand(self) -> float:
        return self.load

    def resize(self, slots: int) -> None:
        self.slots = slots


def test_a_node_has_more_runners_while_there_is_work_for_them():
    async def body() -> list[int]:
        pool, sizes = Pool(), []
        following = asyncio.create_task(follow_load(pool, slot_bounds(1, 4), sizes.append))
        await asyncio.sleep(60)
        pool.load = 2.0
        await asyncio.sleep(SHRINK_AFTER_S + 5)
        pool.load = 50.0
        await asyncio.sleep(5)
        pool.load = 0.0
        await asyncio.sleep(SHRINK_AFTER_S - 5)
        assert pool.slots == 4
        await asyncio.sleep(10)
        assert pool.slots == 1
        following.cancel()
        return sizes

    assert run(body()) == [3, 4, 1]
