"""Starts real nodes for a benchmark, each with its own data directory. `node_source.py` selects their code."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from time import monotonic
from typing import Any

from benchmarks.harness.load_client import get, post, send_request
from benchmarks.harness.node_source import program_and_folder
from benchmarks.harness.project import ApplyFailed, apply_project, file_of
from benchmarks.harness.report import descendants_of
from node.process.bootstrap import free_port

START_S_MAX = 120.0
FORM_S_MAX = 90.0
STOP_S_MAX = 30.0
STEPS = ("benchmarks.steps",)


class NodeFailed(Exception):
    """The node is not working. The message includes its last output."""


@dataclass(frozen=True, slots=True)
class Node:
    """The target of the load and the cluster's processes. `pids` is empty for an externally started node."""

    host: str
    port: int
    pids: tuple[int, ...]
    started_s: float
    others: tuple[int, ...] = ()
    """API ports of the other nodes of the cluster."""
    processes: tuple[NodeProcess, ...] = ()
    """The nodes, in the order of `pids`."""

    def groups(self) -> dict[str, list[int]]:
        """Return the pids grouped by role, for a `CpuMeter`."""
        groups = {"client": [os.getpid()]}
        if not self.pids:
            return groups
        names = (
            ["node"] if len(self.pids) == 1 else ["asked", *(f"other_{n}" for n in range(1, len(self.pids)))]
        )
        for name, pid in zip(names, self.pids, strict=True):
            groups[name] = [pid]
        groups["runners"] = [child for pid in self.pids for child in descendants_of(pid)]
        return groups


class NodeProcess:
    """One node's process and where it listens."""

    def __init__(self, directory: Path, name: str, options: Sequence[str], tree: Path | None) -> None:
        self.api_port, self.cluster_port = free_port("127.0.0.1"), free_port("127.0.0.1")
        while self.cluster_port == self.api_port:
            self.cluster_port = free_port("127.0.0.1")
        self.log = directory / f"{name}.log"
        program, self._folder = program_and_folder(tree)
        self._command = [
            *(*program, "start", "--data-dir", str(directory / name)),
            *("--api", f"127.0.0.1:{self.api_port}", "--cluster", f"127.0.0.1:{self.cluster_port}"),
            *("--log-level", "warning", *options),
        ]
        self.process = self._launch()

    def _launch(self) -> subprocess.Popen[bytes]:
        with self.log.open("ab") as output:
            return subprocess.Popen(
                self._command,
                cwd=self._folder,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
            )

    def stop(self) -> None:
        """Stop the node, and wait until its process has ended."""
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(STOP_S_MAX)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()

    async def restart(self) -> None:
        """Start the node again with the same options, and wait until it is ready."""
        self.stop()
        self.process = self._launch()
        await self.wait_ready()

    async def wait_ready(self) -> None:
        """Wait until the node is ready. Raises `NodeFailed`."""
        await _wait_ready(self.process, self.api_port, self.log)

    async def json(self, request: bytes) -> Any:
        """Send an API request and return the parsed response."""
        status, body = await send_request("127.0.0.1", self.api_port, request)
        if status >= 300:
            raise NodeFailed(f"status {status}: {body[:1000].decode(errors='replace')}")
        return json.loads(body)


@asynccontextmanager
async def running_nodes(
    *,
    nodes: int,
    workers: int = 0,
    voters: int = 0,
    regions: Sequence[str] = (),
    data_parent: Path | None,
    slots: str = "auto",
    ask: str = "leader",
    options: Sequence[str] = (),
    tree: Path | None = None,
    steps: Sequence[str] = STEPS,
    uses_load: bool = False,
) -> AsyncIterator[Node]:
    """Start a fresh cluster of `nodes` voters followed by `workers` workers, and wait until it has formed.

    `ask` selects whether the load goes to the leader or a follower. `options` are extra options for `start`, and `tree`
    is the checkout whose code runs. `voters` is the value of `--voters`. `regions` has each node's region.

    The modules in `steps` are deployed as a project. With `uses_load`, the nodes get them with `--load` instead. That
    is for comparisons with older releases, and for benchmarks in which `slots` must limit steps that only wait.
    """
    if uses_load:
        options = [*options, *(word for module in steps for word in ("--load", module))]
    directory = Path(tempfile.mkdtemp(prefix="thaiyyal-bench-", dir=data_parent))
    started = monotonic()
    running: list[NodeProcess] = []
    try:
        for number in range(nodes + workers):
            more = ["--slots", slots, *options, "--role", "voter" if number < nodes else "worker"]
            if nodes > 1:
                more += ["--voters", str(voters or nodes)]
            if regions:
                more += ["--region", regions[number]]
            if running:
                token = await running[0].json(post("/v1/cluster/tokens", b"{}"))
                more += ["--join", f"127.0.0.1:{running[0].cluster_port}", "--token", token["text"]]
            running.append(NodeProcess(directory, f"node{number}", more, tree))
            await running[-1].wait_ready()
        leads = await wait_formed(running[:nodes], voters=voters)
        first = leads if ask == "leader" or nodes == 1 else (leads + 1) % nodes
        order = running[first:nodes] + running[:first] + running[nodes:]
        target = Node(
            "127.0.0.1",
            order[0].api_port,
            tuple(node.process.pid for node in order),
            monotonic() - started,
            tuple(node.api_port for node in order[1:]),
            tuple(order),
        )
        if steps and not uses_load:
            await deploy_steps(target, steps, tree)
        yield target
        for node in running:
            if node.process.poll() is not None:
                raise NodeFailed(f"a node ended during the run:\n{node.log.read_text()[-4000:]}")
    finally:
        loop = asyncio.get_running_loop()
        for node in running:
            await loop.run_in_executor(None, node.stop)
        shutil.rmtree(directory, ignore_errors=True)


async def deploy_steps(node: Node, modules: Sequence[str] = STEPS, tree: Path | None = None) -> None:
    """Apply these modules as the steps of a project. Raises `NodeFailed`."""
    files = [file_of(module) for module in modules]
    try:
        await asyncio.to_thread(apply_project, f"{node.host}:{node.port}", steps=files, tree=tree)
    except ApplyFailed as error:
        raise NodeFailed(str(error)) from None


async def wait_formed(running: list[NodeProcess], wait_s: float = FORM_S_MAX, *, voters: int = 0) -> int:
    """Wait until at least `voters` nodes vote, by default all, and return the index of the leader."""
    deadline = monotonic() + wait_s
    while True:
        view = await running[0].json(get("/v1/cluster"))
        if view["voters_live"] >= (voters or len(running)):
            break
        if monotonic() > deadline:
            raise NodeFailed(f"the cluster has not formed after {wait_s:g} s: {view['next']}")
        await asyncio.sleep(0.2)
    for number, node in enumerate(running):
        if (await node.json(get("/v1/status")))["node_id"] == view["leader_id"]:
            return number
    raise NodeFailed("none of the nodes leads")


async def _wait_ready(process: subprocess.Popen[bytes], port: int, log: Path) -> None:
    deadline = monotonic() + START_S_MAX
    while monotonic() < deadline:
        if process.poll() is not None:
            raise NodeFailed(f"the node does not start:\n{log.read_text()[-4000:]}")
        try:
            if (await send_request("127.0.0.1", port, get("/readyz")))[0] == 200:
                return
        except OSError:
            pass
        await asyncio.sleep(0.05)
    raise NodeFailed(f"the node is not ready after {START_S_MAX:g} s:\n{log.read_text()[-4000:]}")
