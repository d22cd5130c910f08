"""Aligns a node's periodic tasks to a shared one-second tick, called the beat.

Waking up costs an idle process more than any of its periodic tasks, so they all run at the same instants: the whole
seconds of the wall clock. If the machines' clocks agree, messages from peers also arrive while the node is awake. Clock
skew only costs a few extra wake-ups.
"""

from __future__ import annotations

import asyncio
import math
from typing import Final

from node.system import clocks

BEAT_S: Final = 1.0
HALF_BEAT_S: Final = BEAT_S / 2
_EARLY_S: Final = 0.005
"""A loop that wakes up to this long before a beat treats the beat as reached."""


def phase_s(loop: asyncio.AbstractEventLoop) -> float:
    """Return the offset of the beats on the loop's clock. It is 0 for any loop but a node's `EventLoop`."""
    return getattr(loop, "phase_s", 0.0)


def phase_of_wall_clock() -> float:
    """Return the offset of the beats on `clocks.awake`, rounded to whole milliseconds."""
    return round((clocks.awake() - clocks.wall()) % BEAT_S, 3)


def next_beat(loop: asyncio.AbstractEventLoop, within_s: float = BEAT_S) -> float:
    """Return the loop time of the last beat within `within_s` seconds.

    An interval shorter than a beat is aligned to half beats. One shorter than half a beat is not aligned.
    """
    end = loop.time() + within_s
    if within_s < HALF_BEAT_S:
        return end
    step, phase = HALF_BEAT_S if within_s < BEAT_S else BEAT_S, phase_s(loop)
    return math.floor((end + _EARLY_S - phase) / step) * step + phase


async def until_beat(within_s: float = BEAT_S, *, unless: asyncio.Event | None = None) -> None:
    """Wait until `next_beat`, or until the event `unless` is set. The event is set afterwards in either case."""
    loop = asyncio.get_running_loop()
    event = unless or asyncio.Event()
    timer = loop.call_at(next_beat(loop, within_s), event.set)
    try:
        await event.wait()
    finally:
        timer.cancel()
