"""Divides a node's slots among the runner pools of its partitions.

A runner belongs to one partition. The pool of `default` holds the slots that no other pool needs. Any other pool has no
runner until its first task arrives, and none again after `IDLE_S` without a task.

A pool's *claim* is the number of tasks that it has recently held at once. Slots are dealt out equally, up to each
pool's claim. A pool that is in use always has one runner, even if no slot is left, so that a long task of one partition
never blocks another.
"""

from __future__ import annotations

import asyncio
import contextvars
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from node.system.beat import HALF_BEAT_S, next_beat
from node.worker.pool import WorkerPool

IDLE_S: Final = 300.0
"""The time without a task after which a partition other than `default` stops its runners."""
CLAIM_S: Final = 10.0
"""The time for which a claim stays at its peak. Passing a slot to another pool costs the start of a process."""


@dataclass(slots=True)
class _Member:
    on_slots: Callable[[int], None]
    context: contextvars.Context = field(default_factory=contextvars.copy_context)  # labels its log lines
    tasks: int = 0  # at the last check
    claim: int = 0
    claimed_at: float = -math.inf
    finished: int = 0
    used_at: float = 0.0


class RunnerBudget:
    """Resizes the pools of one node. It has no timer while only the first pool has runners."""

    def __init__(self, slots: int) -> None:
        self.slots = slots
        self._members: dict[WorkerPool, _Member] = {}
        self._timer: asyncio.TimerHandle | None = None

    def add(self, pool: WorkerPool, on_slots: Callable[[int], None]) -> None:
        """Add a started pool, `default`'s first. `on_slots` receives each new number of the node's slots."""
        self._members[pool] = _Member(on_slots)
        pool.on_first_task = partial(self._wake, pool)

    def remove(self, pool: WorkerPool) -> None:
        """Remove a pool that is closing."""
        self._members.pop(pool, None)
        pool.on_first_task = lambda: None

    def demand(self) -> float:
        """Return how many runners would be busy in all pools if there were enough of them."""
        return sum(pool.demand() for pool in self._members)

    def resize(self, slots: int) -> None:
        """Set the node's number of slots."""
        self.slots = slots
        self._deal()

    def announce(self, slots: int) -> None:
        """Report the node's number of slots to the leaders of all partitions."""
        for member in self._members.values():
            member.on_slots(slots)

    def check(self, now: float) -> None:
        """Update the claims, stop the runners of idle pools, and resize the others."""
        for position, (pool, member) in enumerate(self._members.items()):
            if not pool.slots:
                continue
            # Short tasks that one check happens to see do not count, nor do those that wait for the first runner.
            tasks = pool.shared_tasks if pool.has_ready_runner else 0
            claim, member.tasks = min(tasks, member.tasks, self.slots), tasks
            if claim >= member.claim or now - member.claimed_at >= CLAIM_S:
                member.claim, member.claimed_at = claim, now
            if pool.is_in_use or pool.finished != member.finished:
                member.finished, member.used_at = pool.finished, now
            elif position and now - member.used_at >= IDLE_S:
                member.context.run(pool.stop_runners)
        self._deal()

    def _wake(self, pool: WorkerPool) -> None:
        member = self._members[pool]
        member.used_at = asyncio.get_running_loop().time()
        member.context.copy().run(pool.resize, 1)
        self._schedule_check()

    def _schedule_check(self) -> None:
        if self._timer is None and sum(pool.slots > 0 for pool in self._members) > 1:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_at(next_beat(loop, HALF_BEAT_S), self._tick)

    def _tick(self) -> None:
        self._timer = None
        self.check(asyncio.get_running_loop().time())
        self._schedule_check()

    def _deal(self) -> None:
        active = [(pool, member) for pool, member in self._members.items() if pool.slots]
        shares = deal_slots(
            self.slots, [each.claim for _, each in active], [pool.slots for pool, _ in active]
        )
        for (pool, member), share in zip(active, shares, strict=True):
            member.context.run(pool.resize, share)


def deal_slots(slots: int, claims: Sequence[int], sizes: Sequence[int]) -> list[int]:
    """Return each pool's number of runners, which is at least 1. `sizes` has the current numbers.

    Claims are served first. The remaining slots stay where they are, and the first pool gets any that are still left.
    """
    shares = [0] * len(claims)
    held = [size if size > 1 else 0 for size in sizes]  # A single runner without a claim needs no slot.
    for wanted in (claims, held, [slots][: len(claims)]):
        while slots and (short := [index for index, each in enumerate(wanted) if shares[index] < each]):
            shares[min(short, key=shares.__getitem__)] += 1
            slots -= 1
    return [max(share, 1) for share in shares]
