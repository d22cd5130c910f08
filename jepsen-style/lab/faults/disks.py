"""Clock, disk, and power faults."""

from __future__ import annotations

import asyncio
import os
import signal
from typing import Final

from lab.faults.field import Field
from lab.faults.processes import kill_and_restart

JUMP_S_MAX: Final = 7200.0


async def clocks(field: Field) -> None:
    """Wall clocks jump by minutes and hours, or run 10 % too fast."""
    for host, shim in field.shims.items():
        offset_s = field.rng.choice((0.0, -JUMP_S_MAX, JUMP_S_MAX, 60.0, -60.0))
        drift = field.rng.choice((0.0, 0.1))
        field.note(f"clock: node {host} {offset_s:+g} s, {drift:.0%} fast")
        shim.clock(offset_s=offset_s, drift=drift)
    await field.hold()
    for shim in field.shims.values():
        shim.heal()


async def clock_one(field: Field) -> None:
    """Skew one voter's clock, often the leader's. The clocks of the other voters must prevail."""
    node = field.rng.choice([await field.leader(), field.rng.choice(field.nodes.voters)])
    offset_s = field.rng.choice((-JUMP_S_MAX, JUMP_S_MAX, 60.0, -60.0, 3.0, -3.0))
    field.note(f"clock: node {node.host} alone {offset_s:+g} s")
    field.shims[node.host].clock(offset_s=offset_s)
    await field.hold()
    field.shims[node.host].heal()


async def slow_disk(field: Field) -> None:
    """Add 200 ms to each of the leader's syncs."""
    node = await field.leader()
    field.note(f"slow disk: node {node.host}")
    field.shims[node.host].slow_sync(200)
    await field.hold()
    field.shims[node.host].heal()


async def full_disk(field: Field) -> None:
    """Make one voter run out of disk space."""
    node = field.rng.choice(field.nodes.voters)
    field.note(f"full disk: node {node.host}")
    field.shims[node.host].full_disk()
    await field.hold()
    field.shims[node.host].heal()


async def failing_disk(field: Field) -> None:
    """Make one voter's syncs fail. It must stop, and must not trust a later successful sync."""
    node = field.rng.choice(field.nodes.voters)
    async with field.alone(node):
        field.note(f"failing disk: node {node.host}")
        field.shims[node.host].failing_sync()
        await field.hold()
        field.shims[node.host].heal()
        if node.process is not None:
            node.signal(signal.SIGKILL)
            await asyncio.to_thread(node.process.wait)
        await field.restart(node)


async def corrupt(field: Field) -> None:
    """Corrupt one byte of a voter's log or snapshots while it is down."""
    if not await field.may_lose_one():
        return
    node = field.rng.choice(field.nodes.voters)
    async with field.alone(node):
        node.kill()
        files = [path for path in (node.data_dir / "raft").rglob("*") if path.suffix in (".seg", ".snap")]
        path = field.rng.choice(sorted(files))
        size = max(path.stat().st_size, 1)
        place = field.rng.randrange(min(size, 200_000))
        field.note(f"corrupt: node {node.host}, byte {place} of {path.name}")
        with open(path, "r+b") as file:
            before = os.pread(file.fileno(), 1, place) or b"\0"
            os.pwrite(file.fileno(), bytes((before[0] ^ 0x40,)), place)
        await field.restart(node)


async def power_one(field: Field) -> None:
    """Cut the power of the leader or a random voter, losing its unsynced data."""
    await kill_and_restart(
        field, [field.rng.choice([await field.leader(), field.rng.choice(field.nodes.voters)])], "power loss"
    )


async def power_all(field: Field) -> None:
    """Cut the power of all nodes at once."""
    await kill_and_restart(field, field.nodes.all, "power loss")
