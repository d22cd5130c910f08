"""The CPU time of a loop item that runs a script, summed over the node and all processes that it started."""

from __future__ import annotations

import asyncio
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from hatchling.builders.wheel import WheelBuilder

from benchmarks.harness.node_under_test import running_nodes
from benchmarks.harness.report import descendants_of
from benchmarks.history import LAST_RELEASE, source_of
from benchmarks.wide.items import loop
from benchmarks.wide.row import Row
from tests.packages.wheel_folders import wheels_of
from tests.support.samples.wheels import make_wheel
from thaiyyal import Client

ITEMS: Final = 1000
REPEATS: Final = 2
PYTHON: Final = """
from thaiyyal import step_type

@step_type("python.run", effect="pure")
async def run(*, input: dict) -> int:
    return input["price"] * input["count"]
"""
SCRIPTS: Final[dict[str, dict[str, str]]] = {
    "python": {},
    "javascript": {"code": "return input.price * input.count"},
    "jq": {"program": ".price * .count"},
    "jsonata": {"expression": "price * count"},
}


@dataclass(frozen=True, slots=True)
class ScriptNode:
    """A running node with script packages."""

    client: Client
    pid: int

    async def loop_s(self, language: str, count: int) -> float:
        """Return the CPU time of one loop over this many items."""
        workflow = loop(f"{language}.run", SCRIPTS[language] | {"input": "{{ item }}"})
        items = [{"price": n, "count": 3} for n in range(count)]
        before = self.cpu_s()
        ended: Any = await self.client.wait((await self.client.start(workflow, inputs={"items": items})).id)
        assert ended.status == "completed", ended
        return sum(seconds - before.get(pid, 0) for pid, seconds in self.cpu_s().items())

    def cpu_s(self) -> dict[int, float]:
        """Read each process's CPU clock (`clock_getcpuclockid`), which also counts threads that have ended."""
        used = {}
        for pid in (self.pid, *descendants_of(self.pid)):
            with suppress(OSError):  # The node stops idle step processes.
                used[pid] = time.clock_gettime(~pid << 3 | 2)
        return used


@asynccontextmanager
async def node_with(*folders: Path) -> AsyncIterator[ScriptNode]:
    """Start a node, and add the package in each folder of wheels."""
    async with (
        running_nodes(nodes=1, data_parent=None, steps=()) as node,
        Client(f"{node.host}:{node.port}") as client,
    ):
        for folder in folders:
            await client.packages.add(sorted(folder.iterdir()))
        yield ScriptNode(client, node.pids[0])


def build_wheels(parent: Path) -> None:
    """Create a folder for each language, and `released` for the last release's JavaScript package."""
    (parent / "python").mkdir()
    make_wheel(parent / "python", "python-step", PYTHON)
    for language in SCRIPTS.keys() - {"python"}:
        wheels_of(language, parent)
    released = WheelBuilder(str(source_of(LAST_RELEASE) / "packages/javascript"))
    list(released.build(directory=str(parent / "released"), versions=["standard"]))
    for library in (parent / "javascript").iterdir():
        if not library.name.startswith("thaiyyal"):
            (parent / "released" / library.name).hardlink_to(library)


async def item_row(
    node: ScriptNode, language: str, baseline: str, other: tuple[ScriptNode, str], target: float | None = None
) -> Row:
    """Measure a language and its baseline in turns. A short loop starts their processes first."""
    runs = [(node, language, ITEMS), (node, language, ITEMS // 10), (*other, ITEMS)]
    for each, name, _ in runs:
        await each.loop_s(name, ITEMS // 10)
    rounds = [[await each.loop_s(name, count) for each, name, count in runs] for _ in range(REPEATS)]
    full, tenth, plain = (min(times) / ITEMS for times in zip(*rounds, strict=True))
    return Row(f"`{language}`, CPU for each of {ITEMS:,} items", "Loop", full, baseline, plain, target, tenth)


async def rows() -> AsyncIterator[Row]:
    with tempfile.TemporaryDirectory() as name:
        parent = Path(name)
        await asyncio.to_thread(build_wheels, parent)
        async with node_with(*(parent / language for language in SCRIPTS)) as node:
            async with node_with(parent / "released") as released:
                yield await item_row(
                    node, "javascript", "last release's package", (released, "javascript"), 0.2
                )
            for language in ("jq", "jsonata"):
                yield await item_row(node, language, "Python step", (node, "python"))
