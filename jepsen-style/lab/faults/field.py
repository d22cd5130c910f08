"""The context that faults act on, with helpers to recover from them."""

from __future__ import annotations

import asyncio
import random
import shutil
import signal
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.error import URLError

from lab.disks import Disk
from lab.network import Network
from lab.nodes import CLUSTER_PORT, Node, Nodes, NodeTrouble, wait_until
from lab.record import Recorder
from lab.shims import Shim

HEALTHY_S: Final = 45.0  # a new voter must be healthy for 10 s before it votes
LEAVE_S: Final = 60.0
DECIDING_S: Final = 0.05  # a scheduled run is decided and started within this time


@dataclass(slots=True)
class Field:
    """The network, nodes, clocks, and disks that faults act on. `hold_s` is the range of a fault's duration."""

    network: Network
    nodes: Nodes
    record: Recorder
    rng: random.Random
    shims: Mapping[int, Shim]
    disks: Mapping[int, Disk]
    hold_s: tuple[float, float] = (1.0, 4.0)
    stalls: list[tuple[str, float]] = field(default_factory=list)  # (IP address, monotonic start time)
    _locks: dict[int, asyncio.Lock] = field(default_factory=dict)

    def note(self, text: str) -> None:
        """Add an entry to the fault timeline."""
        self.record.write("faults", "fault", value=text)

    async def hold(self) -> None:
        """Sleep for a random fault duration."""
        await asyncio.sleep(self.rng.uniform(*self.hold_s))

    def alone(self, node: Node) -> asyncio.Lock:
        """Return the lock for stopping and starting this node, which serializes concurrent faults."""
        return self._locks.setdefault(node.host, asyncio.Lock())

    async def leader(self) -> Node:
        """Return the leader, or a random voter if there is none. First wait for the next full second, when schedules
        fire.
        """
        found = await asyncio.to_thread(self.nodes.leader) or self.rng.choice(self.nodes.voters)
        await asyncio.sleep(1.0 - time.time() % 1.0 + self.rng.uniform(0.0, DECIDING_S))
        return found

    async def restart(self, node: Node) -> None:
        """Restart the node and wait until it is ready. If it refuses to start, replace it."""
        node.launch()
        try:
            await asyncio.to_thread(node.wait_ready)
        except NodeTrouble:
            if node.runs:
                raise
            self.note(f"node {node.host} does not start again: it is replaced by a new one")
            await asyncio.to_thread(self.replace, node)

    async def may_lose_one(self) -> bool:
        """Wait until the cluster can lose a voter permanently. Return False on timeout, so that the fault
        is skipped.
        """

        def survives() -> bool:
            view = self.nodes.view()
            return view is not None and view["losses_survived"] >= 1

        try:
            first = self.nodes.voters[0]
            await asyncio.to_thread(wait_until, survives, HEALTHY_S, "no loss is survived", first)
        except NodeTrouble:
            self.note("left out: no voter may be lost yet")
            return False
        return True

    def replace(self, node: Node) -> None:
        """Wipe the host's data, join it as a new node, and remove the old member."""
        node.kill()
        old = node.id
        self.join(node)
        self.ask_others(node, "DELETE", f"/v1/cluster/members/{old}?force=1&reduce_fault_tolerance=1")

    def join(self, node: Node, *options: str) -> None:
        """Join a new node with an empty data directory on this host, and wait until it is ready."""
        shutil.rmtree(node.data_dir, ignore_errors=True)
        body = {"role": "any", "uses": 1, "ttl_s": 600}
        token = self.ask_others(node, "POST", "/v1/cluster/tokens", body)["text"]
        seeds = [other for other in self.nodes.all if other is not node]
        join = [
            part
            for other in seeds
            for part in ("--join", f"{self.network.address(other.host)}:{CLUSTER_PORT}")
        ]
        node.launch(*join, "--token", token, *options)
        node.wait_ready()

    def leave(self, node: Node) -> None:
        """Ask the node to leave the cluster, and wait for it to exit. Raises `NodeTrouble`."""
        node.ask("POST", "/v1/cluster/leave", {"reduce_fault_tolerance": True}, timeout_s=30)
        wait_until(lambda: not node.runs, LEAVE_S, f"node {node.host} was asked to leave and is there", node)
        if node.process is not None and node.process.returncode:
            raise NodeTrouble(f"node {node.host} left with {node.process.returncode}:\n{node.log_end()}")

    def ask_others(self, node: Node, method: str, path: str, body: Any = None) -> Any:
        """Try the request on the other running nodes until one succeeds, because they may be affected by a
        fault too.
        """
        found: list[Any] = []

        def try_others() -> bool:
            for other in self.nodes.all:
                if other is node or not other.runs or other.paused:
                    continue
                try:
                    found.append(other.ask(method, path, body, timeout_s=10))
                except URLError, OSError, ValueError:
                    continue
                return True
            return False

        wait_until(try_others, HEALTHY_S, f"nobody answers {method} {path}", node)
        return found[0]

    async def mend(self) -> None:
        """Revert all faults and restart stopped nodes."""
        self.network.heal()
        for shim in self.shims.values():
            shim.heal()
        for node in self.nodes.all:
            node.signal(signal.SIGCONT)
        for node in self.nodes.all:
            if not node.runs:
                await self.restart(node)


Fault = Callable[[Field], Awaitable[None]]
