"""Measures the CPU time of reading an ended loop through each interface, and of backing up and restoring its node."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Any, Final

from benchmarks.wide.measured_node import MeasuredNode, cpu_s, measured_node
from benchmarks.wide.row import Row
from benchmarks.wide.shapes import ONE, chain, items, loop
from thaiyyal.files import File

ITEMS: Final = 10_000

# Each case has a name, an interface, and the request for an execution ID.
_CASES: Final[list[tuple[str, str, Callable[[str], Any]]]] = [
    ("Steps", "HTTP", lambda id: f"/v1/executions/{id}?steps=true"),
    ("Steps", "Client", lambda id: lambda client: client.get(id, steps=True)),
    ("Status", "GraphQL", lambda id: f'{{ execution(id: "{id}") {{ status }} }}'),
    ("Steps", "GraphQL", lambda id: f'{{ execution(id: "{id}") {{ steps {{ id status path }} }} }}'),
    ("First events", "GraphQL", lambda id: f'{{ history(id: "{id}") {{ nodes {{ seq type step }} }} }}'),
    ("History", "Client", lambda id: lambda client: client.history(id)),
    ("`why`", "Client", lambda id: lambda client: client.why(id)),
    ("Logs", "Client", lambda id: lambda client: client.logs(id)),
    ("`executions history`", "CLI", lambda id: f"executions history {id}"),
    ("`debug inspect`, last event", "CLI", lambda id: f"debug inspect {id} --at last"),
]


async def _backup_times(node: MeasuredNode) -> tuple[float, float, float]:
    """Return the time of a backup, of its restore, and of copying and hashing its file."""
    file, restored = node.folder / "backup.tnb", node.folder / "restored"

    def copy() -> None:
        hashlib.sha256(shutil.copy(file, node.folder / "copy").read_bytes())

    shutil.rmtree(restored, ignore_errors=True)
    return (
        await cpu_s(partial(node.command, "cluster", "backup", "--force", str(file)), 1),
        await cpu_s(partial(node.command, "cluster", "restore", str(file), "--data-dir", str(restored)), 1),
        await cpu_s(copy),
    )


async def _add_files(node: MeasuredNode, count: int) -> None:
    for _ in range(count):
        await node.run(chain(ONE), {"file": File(os.urandom(4_000_000))})


async def rows() -> AsyncIterator[Row]:
    workflow = loop(("log", {"message": "item {{ item }}"}))
    async with measured_node() as node:
        tiny, small = [await node.run(workflow, items(count)) for count in (ITEMS // 100, ITEMS // 10)]
        await _add_files(node, 1)
        *tenths, _ = await _backup_times(node)
        large = await node.run(workflow, items(ITEMS))
        await _add_files(node, 9)
        *times, copy_s = await _backup_times(node)
        plain_s = await node.read_s("CLI", "status") + copy_s
        for case, seconds, tenth_s in zip(("Backup", "Restore"), times, tenths, strict=True):
            yield Row(f"{case} of 40 MB", "CLI", seconds, "`status`, copy, hash", plain_s, None, tenth_s)
        small_data, data = [
            json.loads(await node.get(f"/v1/executions/{id}?steps=true")) for id in (small, large)
        ]
        for case, interface, request in _CASES:
            tenth_s, seconds = [await node.read_s(interface, request(id)) for id in (small, large)]
            yield await node.read_row(f"{case}, 10,000 loop items", interface, seconds, tenth_s, data)
        # On a busy machine, a larger bundle would exceed the node's time limit.
        tenth_s, seconds = [await cpu_s(partial(node.client.debug_bundle, id)) for id in (tiny, small)]
        yield await node.read_row("Debug bundle, 1,000 loop items", "Client", seconds, tenth_s, small_data)
