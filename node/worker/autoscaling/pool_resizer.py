"""Resizes a pool to match its load, within the limits that the operator has set."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final, Protocol

from node.worker.autoscaling.scaler import Scaler, ScalingLimits

log = logging.getLogger("thaiyyal.worker")

CHECK_INTERVAL_S: Final = 0.5
GROW_AFTER_S: Final = 1.0
"""The delay before growing. A runner starts in 0.2 s, so a longer wait costs more than a surplus runner."""
SHRINK_AFTER_S: Final = 30.0
"""The delay before shrinking. An idle runner costs about 35 MB and no CPU, and is ready for the next peak."""


def slot_bounds(least: int, most: int) -> ScalingLimits:
    """Return the scaling limits for the runners of one node."""
    return ScalingLimits(least=least, most=most, grow_after_s=GROW_AFTER_S, shrink_after_s=SHRINK_AFTER_S)


class ResizablePool(Protocol):
    """The methods of `WorkerPool` that resizing needs."""

    @property
    def slots(self) -> int:
        """The current number of runners."""

    def demand(self) -> float:
        """Return how many runners would be busy if there were enough of them."""

    def resize(self, slots: int) -> None:
        """Set the number of runners."""


async def follow_load(pool: ResizablePool, bounds: ScalingLimits, on_change: Callable[[int], None]) -> None:
    """Resize the pool until cancelled, and call `on_change` with each new number of slots."""
    scaler = Scaler(bounds, pool.slots)
    loop = asyncio.get_running_loop()
    while True:
        await asyncio.sleep(CHECK_INTERVAL_S)
        load = pool.demand()
        slots = scaler.update(loop.time(), load)
        if slots != pool.slots:
            log.info(
                "the runner pool was resized to match the load",
                extra={
                    "event": "worker.resized",
                    "slots": slots,
                    "before": pool.slots,
                    "load": round(load, 2),
                },
            )
            pool.resize(slots)
            on_change(slots)
