"""The faults that are injected while clients run. Each is a function that injects, waits, and reverts.

    await FAULTS["pause-leader"].act(field)

Faults run one at a time, or in a combination that `pairs` allows. After `Field.mend`, all nodes are running and
connected.

- `field.py`: the context that faults act on (read this first)
- `network.py`: partitions and degraded networks
- `processes.py`: kills, pauses, and restarts
- `disks.py`: disks, power, and clocks
- `stalls.py`: stalled disks and pauses of up to 10 s
- `members.py`: nodes that join and leave
- `regions.py`: faults of a whole region
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from lab.faults import disks, members, network, processes, regions, stalls
from lab.faults.field import Fault, Field

MOST: Final = 50
ALL: Final = 100


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of fault. `takes` is how many voters it takes down: `MOST` for the tolerated maximum, `ALL` for more."""

    act: Fault
    group: str
    takes: int


FAULTS: Final[dict[str, Kind]] = {
    "partition-halves": Kind(network.partition_halves, "network", MOST),
    "partition-leader": Kind(network.partition_leader, "network", 1),
    "partition-bridge": Kind(network.partition_bridge, "network", MOST),
    "partition-ring": Kind(network.partition_ring, "network", MOST),
    "partition-one-way": Kind(network.partition_one_way, "network", 1),
    "partition-workers": Kind(network.partition_workers, "network", 0),
    "slow-network": Kind(network.slow_network, "network", 0),
    "lossy-network": Kind(network.lossy_network, "network", 0),
    "reordered-network": Kind(network.reordered_network, "network", 0),
    "narrow-network": Kind(network.narrow_network, "network", 0),
    "garbage": Kind(network.garbage, "packets", 0),
    "kill-leader": Kind(processes.kill_leader, "processes", 1),
    "kill-random": Kind(processes.kill_random, "processes", 1),
    "kill-worker": Kind(processes.kill_worker, "processes", 0),
    "kill-all": Kind(processes.kill_all, "processes", ALL),
    "kill-writing": Kind(processes.kill_writing, "processes", 1),
    "pause-leader": Kind(processes.pause_leader, "processes", 1),
    "pause-random": Kind(processes.pause_random, "processes", 1),
    "rolling-restart": Kind(processes.rolling_restart, "processes", 1),
    "replace-node": Kind(members.replace_node, "members", 1),
    "join-node": Kind(members.join_node, "members", 0),
    "leave-node": Kind(members.leave_node, "members", 1),
    "drain-node": Kind(members.drain_node, "members", 1),
    "clocks": Kind(disks.clocks, "disks", 0),
    "clock-one": Kind(disks.clock_one, "disks", 0),
    "slow-disk": Kind(disks.slow_disk, "disks", 0),
    "full-disk": Kind(disks.full_disk, "disks", 1),
    "failing-disk": Kind(disks.failing_disk, "disks", 1),
    "corrupt": Kind(disks.corrupt, "disks", MOST),
    "power-one": Kind(disks.power_one, "disks", 1),
    "power-all": Kind(disks.power_all, "disks", ALL),
}
GONE: Final = "region-gone"
REGION_FAULTS: Final[dict[str, Kind]] = {
    "region-lost": Kind(regions.region_lost, "processes", MOST),
    "region-cut": Kind(regions.region_cut, "network", MOST),
    "region-slow": Kind(regions.region_slow, "network", 0),
    GONE: Kind(regions.region_gone, "processes", MOST),
}
STALLS: Final[dict[str, Kind]] = {
    "stall-disk": Kind(stalls.stall_disk, "disks", ALL),
    "stall-node": Kind(stalls.stall_node, "processes", 1),
    "stall-process": Kind(stalls.stall_process, "processes", 1),
}
"""Faults that must leave no write in doubt. They run only if they are named."""
KINDS: Final = FAULTS | STALLS | REGION_FAULTS
AFTER_GONE: Final = frozenset(
    {"region-slow", "slow-network", "lossy-network", "reordered-network", "garbage", "clocks", "slow-disk"}
)
"""Faults that take down no voter. Only these may follow a permanent region loss, which leaves a bare majority."""
MIX: Final = "two-at-a-time"
NEED_SHIM: Final = frozenset({"clocks", "clock-one", "slow-disk", "stall-disk", "full-disk", "failing-disk"})
NEED_DISKS: Final = frozenset({"power-one", "power-all"})
LIKE_DISKS: Final = frozenset({"region-lost", GONE})
"""Faults that use lab disks if there are any, and otherwise only kill the nodes."""


def single(names: Collection[str]) -> list[str]:
    """Return the individual faults among `names`. `MIX` alone selects all faults that need no regions."""
    return list(FAULTS) if set(names) == {MIX} else [name for name in KINDS if name in names]


def pairs(names: Sequence[str], voters: int) -> list[tuple[str, str]]:
    """Return the pairs of faults from different groups that together still leave a majority."""
    bearable = (voters - 1) // 2
    return [
        (a, b)
        for a, b in itertools.combinations(names, 2)
        if GONE not in (a, b)
        and KINDS[a].group != KINDS[b].group
        and _together(KINDS[a].takes, KINDS[b].takes, bearable)
    ]


def _together(a: int, b: int, bearable: int) -> bool:
    return a + b <= bearable or (min(a, b) == 0 and max(a, b) <= MOST)


def stops_all(name: str) -> bool:
    """Return whether the fault necessarily makes the cluster unavailable."""
    return name in KINDS and KINDS[name].takes == ALL


async def strike(field: Field, name: str, possible: Sequence[str]) -> None:
    """Inject the named fault or, for `MIX`, a random pair of the `possible` ones."""
    if name != MIX:
        await KINDS[name].act(field)
        return
    pair = field.rng.choice(pairs(possible, len(field.nodes.voters)))
    field.note(f"two at a time: {pair[0]} and {pair[1]}")
    async with asyncio.TaskGroup() as both:
        for one in pair:
            both.create_task(KINDS[one].act(field), name=one)


__all__ = [
    "AFTER_GONE",
    "FAULTS",
    "GONE",
    "LIKE_DISKS",
    "MIX",
    "NEED_DISKS",
    "NEED_SHIM",
    "REGION_FAULTS",
    "STALLS",
    "Field",
    "pairs",
    "single",
    "stops_all",
    "strike",
]
