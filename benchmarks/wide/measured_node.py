"""A node that is reached through each interface, and a clock for the CPU time of all processes involved."""

from __future__ import annotations

import asyncio
import inspect
import json
import os
import subprocess
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from time import clock_gettime, process_time
from typing import Any, Final

from benchmarks.harness.load_client import get, send_request
from benchmarks.harness.node_source import ROOT, program_and_folder
from benchmarks.harness.node_under_test import Node, NodeFailed, running_nodes
from benchmarks.harness.project import apply_project, file_of
from benchmarks.harness.report import descendants_of
from benchmarks.wide.row import Row
from node.identity.master_keys import new_key_text
from thaiyyal import Client

type Work = Callable[[], object]
"""A function, which may return an awaitable."""

_WAIT_S: Final = 300


def _descendants_cpu_s() -> float:
    """Return the CPU time of the processes below this one, including those that have exited."""
    own = os.times()
    total = own.children_user + own.children_system
    for pid in descendants_of(os.getpid()):
        with suppress(OSError):  # The process has just exited.
            reaped = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
            total += sum(map(int, reaped)) / os.sysconf("SC_CLK_TCK")
            total += clock_gettime(~pid << 3 | 2)  # The value of `clock_getcpuclockid(pid)` on Linux
    return total


async def cpu_s(work: Work, repeats: int = 3) -> float:
    """Return the least CPU time of several runs, in this process and all processes that it started."""
    times = []
    for _ in range(repeats):
        others, own = _descendants_cpu_s(), process_time()
        if inspect.isawaitable(result := work()):
            await result
        times.append(process_time() - own + _descendants_cpu_s() - others)
    return min(times)


def json_copy(value: object) -> Any:
    return json.loads(json.dumps(value))


@dataclass(frozen=True, slots=True)
class MeasuredNode:
    """A running node, with a client and a folder for temporary files."""

    node: Node
    client: Client
    folder: Path

    @property
    def address(self) -> str:
        return f"{self.node.host}:{self.node.port}"

    async def run(self, workflow: dict[str, Any] | str, inputs: dict[str, Any] | None = None) -> str:
        """Run a definition or a registered workflow to its end, and return the ID of the execution."""
        definition, name = (None, workflow) if isinstance(workflow, str) else (workflow, None)
        started = await self.client.start(definition, workflow_id=name, inputs=inputs)
        ended = await self.client.wait(started.id, timeout_s=_WAIT_S)
        if ended.status != "completed":
            raise NodeFailed(f"the execution is {ended.status}: {ended.error}")
        return ended.id

    async def get(self, path: str) -> bytes:
        status, body = await send_request(self.node.host, self.node.port, get(path))
        if status != 200:
            raise NodeFailed(f"{path} has status {status}: {body[:1000]!r}")
        return body

    async def graphql(self, query: str) -> object:
        return (await self.client.graphql(query)).data_or_raise()

    async def command(self, *words: str) -> None:
        program, folder = program_and_folder(None)
        environment = {**os.environ, "THAIYYAL_NODE": self.address}
        run = partial(subprocess.run, cwd=folder or ROOT, env=environment, capture_output=True, text=True)
        done = await asyncio.to_thread(run, [*program, *words], stdin=subprocess.DEVNULL)
        if done.returncode:
            raise NodeFailed(f"`{' '.join(words)}` exited with status {done.returncode}: {done.stderr}")

    async def read(self, interface: str, request: Any) -> None:
        """Send a path, a GraphQL query or a command line, or call a function with the client."""
        match interface:
            case "HTTP":
                await self.get(request)
            case "GraphQL":
                await self.graphql(request)
            case "CLI":
                await self.command(*request.split())
            case _:
                await request(self.client)

    async def read_s(self, interface: str, request: Any) -> float:
        return await cpu_s(partial(self.read, interface, request), 2 if interface == "CLI" else 4)

    async def read_row(self, case: str, interface: str, seconds: float, tenth_s: float, data: object) -> Row:
        """Compare a command with `status`, and any other read with a JSON copy of the data that it covers."""
        if interface == "CLI":
            return Row(
                case, interface, seconds, "`status`", await self.read_s("CLI", "status"), None, tenth_s
            )
        return Row(
            case, interface, seconds, "JSON copy", await cpu_s(partial(json_copy, data)), None, tenth_s
        )


@asynccontextmanager
async def measured_node(workflows: Sequence[str] = ()) -> AsyncIterator[MeasuredNode]:
    """Start a node, and deploy these modules as a project."""
    with tempfile.TemporaryDirectory(prefix="thaiyyal-wide-") as scratch:
        key = Path(scratch, "master.key")
        key.touch(0o600)
        key.write_text(new_key_text(os.urandom(32)))
        options = ["--allow-http", "--allow-localhost", "--master-key-file", str(key)]
        async with (
            running_nodes(nodes=1, data_parent=None, options=options, steps=()) as node,
            Client(f"{node.host}:{node.port}") as client,
        ):
            measured = MeasuredNode(node, client, Path(scratch))
            if workflows:
                files = [file_of(module) for module in workflows]
                await asyncio.to_thread(apply_project, measured.address, steps=(), workflows=files)
            yield measured
