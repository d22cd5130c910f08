"""Partitions share a node's event loop and threads, and a flooded one cannot monopolize them."""

from __future__ import annotations

import asyncio
import random
import threading
from types import SimpleNamespace

import pytest

from node.coordinator.leader.proposer import Proposer
from node.coordinator.loop_share import ACTIVE_S, LONG_SLICE_UNITS, PAUSE_S, SLICE_UNITS, LoopShare
from node.coordinator.run import commands as c
from node.coordinator.settings import Settings
from node.process.threads import PartitionThreads
from node.telemetry.logs import logged_partition
from tests.unit.coordinator.plans import chain
from tests.unit.coordinator.rig import running


class Shares:
    """The shares of two partitions, on a clock that stands still."""

    def __init__(self) -> None:
        self.now = 0.0
        self.busy = LoopShare(clock=lambda: self.now)
        self.calm = LoopShare(self.busy, clock=lambda: self.now)


async def slices_of(share: LoopShare, count: int, units: int) -> list[list[int]]:
    """Start `count` callers at once, and return their numbers, grouped by the iteration in which they proceed."""
    slices: list[list[int]] = [[]]

    async def work(number: int) -> None:
        await share.take(units)
        slices[-1].append(number)

    done = asyncio.gather(*map(work, range(count)))
    while not done.done():
        await asyncio.sleep(0)
        slices.append([])
    return [each for each in slices if each]


async def test_slices_are_long_only_while_the_other_partitions_are_idle() -> None:
    shares = Shares()
    shares.busy.mark_active()
    assert list(map(len, await slices_of(shares.busy, 4, LONG_SLICE_UNITS // 2))) == [2, 2]
    shares.calm.mark_active()
    shares.busy.mark_active()
    shares.now += 1
    assert await slices_of(shares.busy, 5, SLICE_UNITS // 2) == [[0, 1], [2, 3], [4]]
    shares.now += ACTIVE_S
    assert await slices_of(shares.busy, 5, SLICE_UNITS // 2) == [[0, 1, 2, 3, 4]]
    shares.calm.close()
    shares.now += 1
    assert await slices_of(shares.busy, 3, SLICE_UNITS) == [[0], [1], [2]]


async def test_a_partition_with_little_load_never_waits() -> None:
    shares = Shares()
    shares.busy.mark_active()
    for _ in range(3):
        shares.now += 2 * PAUSE_S
        with pytest.raises(StopIteration):
            shares.calm.take(SLICE_UNITS).send(None)


async def test_callers_proceed_in_order_whenever_they_arrive_and_whoever_gives_up() -> None:
    shares, rng, order, tasks = Shares(), random.Random(1), [], []
    shares.calm.mark_active()

    async def work(number: int) -> None:
        await shares.busy.take(rng.choice([1, SLICE_UNITS // 3]))
        order.append(number)

    for number in range(400):
        tasks.append(asyncio.create_task(work(number)))
        if number % 10 == 9:
            tasks[-2].cancel()
        for _ in range(rng.randrange(3)):
            await asyncio.sleep(0)
    await asyncio.wait(tasks, timeout=10)
    assert order == [number for number, task in enumerate(tasks) if not task.cancelled()]


async def test_a_batch_of_the_log_is_no_larger_than_a_slice() -> None:
    shares, loop = Shares(), asyncio.get_running_loop()

    async def first_batch(**settings: float) -> int:
        proposer = Proposer(
            Settings(**settings), SimpleNamespace(now=loop.time), random.Random(1), loop.call_later, len
        )
        proposer.loop_share = shares.busy
        proposer.open(SimpleNamespace(propose_nowait=lambda data: loop.create_future()))
        for _ in range(1000):
            proposer.submit(c.MemberDown("n1"))
        await asyncio.sleep(0)
        return proposer.commands_total // proposer.proposals_total

    assert await first_batch() == LONG_SLICE_UNITS
    shares.calm.mark_active()
    assert await first_batch() == SLICE_UNITS
    shares.calm.close()
    assert await first_batch() == Settings().quick_commands_max
    assert await first_batch(quick_commit_s=0.0) == 1000


async def test_a_large_start_is_sliced_and_its_results_count_as_activity(tmp_path) -> None:
    shares = Shares()
    shares.calm.mark_active()
    async with running(tmp_path, {"plan": chain(1)}) as rig:
        await rig.engine.starts.start([rig.request()], wait_s=10.0)  # This compiles the workflow.
        proposer = rig.engine.leader.proposer
        proposer.loop_share = shares.busy
        requests = [rig.request() for _ in range(3 * SLICE_UNITS)]
        starting = asyncio.create_task(rig.engine.starts.start(requests, wait_s=10.0))
        await asyncio.sleep(0)
        assert 0 < proposer.commands_pending < len(requests)
        views = [(view.id, view.status) for view in await starting]
        assert views == [(request.execution_id, "completed") for request in requests]
    assert shares.calm.slice_units == SLICE_UNITS


async def test_a_large_start_is_also_sliced_on_a_node_with_one_partition(tmp_path) -> None:
    async with running(tmp_path, {"plan": chain(1)}) as rig:
        await rig.engine.starts.start([rig.request()], wait_s=10.0)  # This compiles the workflow.
        leader = rig.engine.leader
        leader.proposer.loop_share = LoopShare(clock=lambda: 0.0)
        requests = [rig.request() for _ in range(4 * SLICE_UNITS)]
        starting = asyncio.create_task(rig.engine.starts.start(requests))
        await asyncio.sleep(0)
        assert leader.proposer.commands_pending <= 2 * SLICE_UNITS
        views = await starting
        assert [view.id for view in views] == [request.execution_id for request in requests]


async def test_a_partition_whose_threads_are_all_busy_blocks_no_other() -> None:
    threads, release = PartitionThreads(1), threading.Event()
    try:
        for name in ("busy", "", "calm"):
            logged_partition.set(name)
            assert threads.submit(lambda: "ran").result(10) == "ran"
            threads.submit(release.wait)
    finally:
        release.set()
        threads.shutdown()
