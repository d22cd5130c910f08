"""Stalls of 1 to 10 s, after which everything continues. No process dies, and no data is lost."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Iterable, Sequence
from typing import Final

from benchmarks.harness.report import descendants_of
from lab.faults.field import Field
from lab.nodes import Node

STALL_S: Final = (1.0, 10.0)


async def stall_disk(field: Field) -> None:
    """Block the writes and syncs of the leader's disk, a random voter's disk, or all disks."""
    leader, voters = await field.leader(), field.nodes.voters
    nodes = field.rng.choice([[leader], [leader], [field.rng.choice(voters)], field.nodes.all])
    for node in nodes:
        field.shims[node.host].stall()
    try:
        await _hold(field, "stalled disk", nodes)
    finally:
        for node in nodes:
            field.shims[node.host].heal()


async def stall_node(field: Field) -> None:
    """Pause a node with all its child processes, as in the migration of a virtual machine."""
    await _pause(field, with_children=True)


async def stall_process(field: Field) -> None:
    """Pause only a node's main process. Its steps continue to run."""
    await _pause(field, with_children=False)


async def _pause(field: Field, *, with_children: bool) -> None:
    node = field.rng.choice([await field.leader(), field.rng.choice(field.nodes.all)])
    async with field.alone(node):
        assert node.process is not None
        node.signal(signal.SIGSTOP)
        children = descendants_of(node.process.pid) if with_children else []
        _signal_all(children, signal.SIGSTOP)
        try:
            await _hold(field, "paused node" if with_children else "paused process", [node])
        finally:
            _signal_all(children, signal.SIGCONT)
            node.signal(signal.SIGCONT)


def _signal_all(pids: Iterable[int], number: int) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


async def _hold(field: Field, what: str, nodes: Sequence[Node]) -> None:
    seconds = field.rng.uniform(*STALL_S)
    field.note(f"{what} for {seconds:.1f} s: {[node.host for node in nodes]}")
    field.stalls.extend((field.network.address(node.host), time.monotonic()) for node in nodes)
    await asyncio.sleep(seconds)
