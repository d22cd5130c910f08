"""Tests how the reads of concurrent jobs are batched into one call to the leader."""

from __future__ import annotations

import asyncio
from functools import partial

import pytest

from node.authorization.caller import Caller, acting_as
from node.cluster.rpc.read_batcher import (
    READS_MAX,
    TASKS_PER_ITERATION,
    is_in_batch,
    read_in_batch,
    run_batched,
)
from node.errors import NotFound, Unavailable


class Leader:
    def __init__(self) -> None:
        self.calls: list[list] = []

    async def __call__(self, reads):
        self.calls.append(reads)
        await asyncio.sleep(0)
        payloads = [payload for _, each in reads for _, payload in each]
        return [
            NotFound("none") if each == b"gone" else None if each == b"big" else each + b"!"
            for each in payloads
        ]


async def read(payload: bytes, times: int = 1):
    try:
        for _ in range(times):
            payload = await read_in_batch("engine.get", payload)
    except (NotFound, Unavailable) as error:
        return error.code
    return payload


async def test_the_reads_of_a_round_share_one_call_and_each_gets_its_own_response() -> None:
    leader = Leader()
    works = [partial(read, b"%d" % at, 1 + at % 2) for at in range(300)] + [
        partial(read, b"gone"),
        partial(read, b"big"),
    ]
    found = await run_batched(works, leader)
    assert found == [b"%d" % at + b"!" * (1 + at % 2) for at in range(300)] + ["not_found", None]
    assert [len(call[0][1]) for call in leader.calls] == [302, 150]


async def test_each_read_carries_the_caller_of_its_task() -> None:
    async def read_as(name: str):
        with acting_as(Caller(name, "t", "viewer", "token")):
            return await read(name.encode())

    leader = Leader()
    assert await run_batched([partial(read_as, name) for name in "abab"], leader) == [
        b"a!",
        b"b!",
        b"a!",
        b"b!",
    ]
    assert [(by.subject, [payload for _, payload in each]) for by, each in leader.calls[0]] == [
        ("a", [b"a", b"a"]),
        ("b", [b"b", b"b"]),
    ]


async def test_jobs_per_loop_iteration_and_reads_per_call_are_limited() -> None:
    loop, leader, turns = asyncio.get_running_loop(), Leader(), [0]

    def next_turn() -> None:
        nonlocal counting
        turns.append(0)
        counting = loop.call_soon(next_turn)

    async def work() -> None:
        turns[-1] += 1
        await read(b"x")
        turns[-1] += 1

    counting = loop.call_soon(next_turn)
    await run_batched([work] * (READS_MAX + 100), leader)
    counting.cancel()
    assert max(turns) <= 2 * TASKS_PER_ITERATION
    assert len(leader.calls) == 2


async def test_a_job_that_waits_for_another_does_not_deadlock_the_batch() -> None:
    has_read = asyncio.Event()

    async def reads():
        found = await read(b"x")
        has_read.set()
        return found

    assert (await run_batched([has_read.wait] * (2 * TASKS_PER_ITERATION) + [reads], Leader()))[-1] == b"x!"


async def test_a_failed_call_fails_every_read() -> None:
    async def no_leader(reads):
        raise Unavailable("nobody leads")

    assert await run_batched([partial(read, b"x")] * 3, no_leader) == ["unavailable"] * 3


async def test_reads_are_not_batched_in_a_spawned_task() -> None:
    async def asks() -> bool:
        return is_in_batch()

    async def begins() -> bool:
        return await asyncio.create_task(asks())

    assert await run_batched([asks, begins], Leader()) == [True, False]
    assert not is_in_batch()


async def test_cancellation_leaves_no_task_running() -> None:
    before = asyncio.all_tasks()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await run_batched([asyncio.Event().wait] * 50, Leader())
    assert asyncio.all_tasks() == before
