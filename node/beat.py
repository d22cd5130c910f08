"""The beat on which a node does what it does again and again.

Waking up costs an idle process more than any of its chores. So all of them are due at the same moments, and these are
the seconds of the wall clock: where the machines' clocks agree, what the others say comes while the node is awake.
Where they do not, that costs some wake-ups and nothing else.
"""

from __future__ import annotations

import asyncio
import math
from typing import Final

from node import clocks

BEAT_S: Final = 1.0
HALF_BEAT_S: Final = BEAT_S / 2
_EARLY_S: Final = 0.005
"""A loop may wake so much before a beat, which then counts as come."""


def phase_s(loop: asyncio.AbstractEventLoop) -> float:
    """When a beat is, on the clock of this loop. A node's loop says so; with any other it is 0."""
    return getattr(loop, "phase_s", 0.0)


def phase_of_wall_clock() -> float:
    """The same for a loop that goes by `clocks.awake`, in its whole milliseconds."""
    return round((clocks.awake() - clocks.wall()) % BEAT_S, 3)


def next_beat(loop: asyncio.AbstractEventLoop, within_s: float = BEAT_S) -> float:
    """The last beat within so long. For less than a beat the last half one, for less than that the time's end."""
    end = loop.time() + within_s
    if within_s < HALF_BEAT_S:
        return end
    step, phase = HALF_BEAT_S if within_s < BEAT_S else BEAT_S, phase_s(loop)
    return math.floor((end + _EARLY_S - phase) / step) * step + phase


async def until_beat(within_s: float = BEAT_S, *, unless: asyncio.Event | None = None) -> None:
    """Wait for `next_beat`, or until the event is set. It is set afterwards in either case."""
    loop = asyncio.get_running_loop()
    event = unless or asyncio.Event()
    timer = loop.call_at(next_beat(loop, within_s), event.set)
    try:
        await event.wait()
    finally:
        timer.cancel()
