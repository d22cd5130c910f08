"""Divides a node's event loop fairly among its partitions.

A request needs about 15 iterations of the loop, and each lasts as long as the work that all partitions have ready. So a
partition works in *slices*: it begins only some requests at once, and proposes batches of a limited size. This is no
rate limit, because the next slice starts as soon as the other work has had a few iterations.

Work is counted in units of one start in a batch. A node with one partition slices only its batches of starts. Their
first tasks then run between the slices, and the executions do not pile up in memory.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

SLICE_UNITS: Final = 64
"""The size of a slice while another partition is active or there is none, about 2 ms of work."""
LONG_SLICE_UNITS: Final = 512
"""The size of a slice while the other partitions are idle. It costs no throughput, and lets their heartbeats pass."""
REQUEST_UNITS: Final = 16
"""The work of receiving one request and responding to it."""
GAP_ITERATIONS: Final = 4
"""The iterations of the loop between two slices. They take only microseconds if no other work is ready."""
PAUSE_S: Final = 0.01
"""A pause of this length also ends a slice, so a partition with little load never waits for a gap."""
ACTIVE_S: Final = 5.0
"""The time for which a partition counts as active after it has served a client."""


async def let_others_run() -> None:
    """Pause between two slices of a long computation. After a single iteration, a request would still be waiting."""
    for _ in range(GAP_ITERATIONS):
        await asyncio.sleep(0)


@dataclass(slots=True)
class _Activity:
    """The partition that was active last, and until when it and any other count as active."""

    partitions: int = 0
    last: LoopShare | None = None
    last_until: float = -math.inf
    others_until: float = -math.inf


class LoopShare:
    """One partition's share of the event loop."""

    def __init__(self, other: LoopShare | None = None, clock: Callable[[], float] = time.monotonic) -> None:
        """Create a share of the same loop as `other`."""
        self._activity: _Activity = _Activity() if other is None else other._activity
        self._activity.partitions += 1
        self._clock = clock
        self._used = 0  # of the current slice
        self._used_at = -math.inf
        self._waiting: deque[tuple[asyncio.Future[None], int]] = deque()
        self._blocked = 0  # also counts the callers that have their turn, but have not resumed yet

    def close(self) -> None:
        """Give up the share, because the partition has stopped on this node."""
        self._activity.partitions -= 1

    @property
    def is_shared(self) -> bool:
        """Whether the node runs another partition."""
        return self._activity.partitions > 1

    @property
    def slice_units(self) -> int:
        """The current size of a slice."""
        activity = self._activity
        until = activity.others_until if activity.last is self else activity.last_until
        return LONG_SLICE_UNITS if self.is_shared and self._clock() >= until else SLICE_UNITS

    def mark_active(self) -> None:
        """Record that the partition is serving a client, which shortens the slices of the others."""
        activity = self._activity
        if activity.last is not self:
            activity.last, activity.others_until = self, activity.last_until
        activity.last_until = self._clock() + ACTIVE_S

    async def take(self, units: int) -> None:
        """Wait until a slice has space for some work. Callers proceed in the order of their calls."""
        if not self._blocked:
            now = self._clock()
            if now - self._used_at > PAUSE_S:
                self._used = 0
            if self._used < self.slice_units:
                self._used, self._used_at = self._used + units, now
                return
        loop = asyncio.get_running_loop()
        if not self._waiting:
            loop.call_soon(self._start_slice, GAP_ITERATIONS)
        turn: asyncio.Future[None] = loop.create_future()
        self._waiting.append((turn, units))
        self._blocked += 1
        try:
            await turn
        finally:
            self._blocked -= 1

    def _start_slice(self, after_iterations: int) -> None:
        if not after_iterations:
            self._used, self._used_at, size = 0, self._clock(), self.slice_units
            while self._waiting and self._used < size:
                turn, units = self._waiting.popleft()
                if not turn.done():  # Its client may have disconnected.
                    turn.set_result(None)
                    self._used += units
        if self._waiting:
            asyncio.get_running_loop().call_soon(self._start_slice, (after_iterations or GAP_ITERATIONS) - 1)
