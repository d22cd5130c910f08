"""Whether this node has a processor to spare, for work that nobody waits for."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Final, NamedTuple

from node import clocks
from node.worker.held.machine import SELF, VERSION_2, millicpu_here, place_of, text_of

SPARE: Final = 0.5
"""Of a processor, that nobody has used."""
_WATCHED_S: Final = 0.25


class Sample(NamedTuple):
    """Seconds so far: that the processors of this process were idle, and that its control group has used."""

    at: float
    idle_s: float
    used_s: float


def spare_between(one: Sample, other: Sample, quota: float) -> float:
    """In processors: a container may be at its quota on an idle machine."""
    passed_s = max(other.at - one.at, 1e-3)
    return min((other.idle_s - one.idle_s) / passed_s, quota - (other.used_s - one.used_s) / passed_s)


async def has_processor() -> bool:
    """Watches for a moment."""
    if (first := await asyncio.to_thread(_sample)) is None:
        return os.getloadavg()[0] <= (os.cpu_count() or 1) - SPARE
    await asyncio.sleep(_WATCHED_S)
    second = await asyncio.to_thread(_sample) or first
    quota = await asyncio.to_thread(millicpu_here) / 1000
    return spare_between(first, second, quota) >= min(SPARE, quota / 2)


def _sample() -> Sample | None:
    """None: this is not Linux."""
    lines = [line.split() for line in text_of(Path("/proc/stat")).splitlines() if line.startswith("cpu")]
    if not lines:
        return None
    own = {f"cpu{each}" for each in os.sched_getaffinity(0)}
    # Idle is what is not known to be busy: some sandboxes count nothing, or number the processors otherwise.
    busy = sum(int(each) for line in lines if line[0] in own for each in (*line[1:4], *line[6:9]))
    now = clocks.awake()
    return Sample(now, len(own) * now - busy / os.sysconf("SC_CLK_TCK"), _used_s())


def _used_s() -> float:
    if (place := place_of(VERSION_2, SELF)) is not None:
        words = text_of(place.folder / "cpu.stat").split()
        if words[:1] == ["usage_usec"]:
            return int(words[1]) / 1e6
    place = place_of("cpuacct", SELF)
    used = "" if place is None else text_of(place.folder / "cpuacct.usage")
    return int(used) / 1e9 if used.isdigit() else 0.0
