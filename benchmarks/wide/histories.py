"""Measures the CPU time of reading an ended loop through each interface, and of backing up and restoring its node."""

from __future__ import annotations

import hashlib
import json
import shutil
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Any, Final

from benchmarks.wide.measured_node import MeasuredNode, cpu_s, measured_node
from benchmarks.wide.row import Row
from benchmarks.wide.shapes import items, loop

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
    ("Debug bundle", "Client", lambda id: lambda client: client.debug_bundle(id)),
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


async def rows() -> AsyncIterator[Row]:
    workflow = loop(("log", {"message": "item {{ item }}"}))
    async with measured_node() as node:
        small = await node.run(workflow, items(ITEMS // 10))
        *tenths, _ = await _backup_times(node)
        large = await node.run(workflow, items(ITEMS))
        *times, copy_s = await _backup_times(node)
        plain_s = await node.read_s("CLI", "status") + copy_s
        for case, seconds, tenth_s in zip(("Backup", "Restore"), times, tenths, strict=True):
            yield Row(
                f"{case}, 11,000 loop items", "CLI", seconds, "`status`, copy, hash", plain_s, None, tenth_s
            )
        data = json.loads(await node.get(f"/v1/executions/{large}?steps=true"))
        for case, interface, request in _CASES:
            tenth_s, seconds = [await node.read_s(interface, request(id)) for id in (small, large)]
            yield await node.read_row(f"{case}, 10,000 loop items", interface, seconds, tenth_s, data)
