"""Gives a pool as many runners as its load wants, between the bounds that an operator has set."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final, Protocol

from node.worker.autoscaling.scaler import Scaler, ScalingLimits

log = logging.getLogger("thaiyyal.worker")

CHECK_INTERVAL_S: Final = 0.5
GROW_AFTER_S: Final = 1.0
"""A runner starts in a fifth of a second: waiting longer would cost more than one too many."""
SHRINK_AFTER_S: Final = 30.0
"""An idle runner costs some 35 MB and no CPU; the next peak finds it ready."""


def slot_bounds(least: int, most: int) -> ScalingLimits:
    """For the runners of one node."""
    return ScalingLimits(least=least, most=most, grow_after_s=GROW_AFTER_S, shrink_after_s=SHRINK_AFTER_S)


class ResizablePool(Protocol):
    """A WorkerPool."""

    @property
    def slots(self) -> int:
        """How many runners there are."""
        ...

    def demand(self) -> float:
        """How many would be busy if there were enough."""
        ...

    def resize(self, slots: int) -> None:
        """Have so many."""
        ...


async def follow_load(pool: ResizablePool, bounds: ScalingLimits, on_change: Callable[[int], None]) -> None:
    """Never returns. `on_change` is told each new number of slots."""
    scaler = Scaler(bounds, pool.slots)
    loop = asyncio.get_running_loop()
    while True:
        await asyncio.sleep(CHECK_INTERVAL_S)
        load = pool.demand()
        slots = scaler.update(loop.time(), load)
        if slots != pool.slots:
            log.info(
                "runners follow the load",
                extra={
                    "event": "worker.resized",
                    "slots": slots,
                    "before": pool.slots,
                    "load": round(load, 2),
                },
            )
            pool.resize(slots)
            on_change(slots)
