"""A real multi-region cluster with network delays. Tests and benchmarks import it through
tests/support/rigs/regions_rig.py.

The nodes have normal settings, except that they become voters without the ten-second stabilization time. The thread
that enters the block, and every thread and process that it starts, runs on the client host and can reach only the lab
network.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from lab.layout import Layout
from lab.network import Network, network
from lab.nodes import CLUSTER_PORT, INSTRUMENTED, ROOT, START_S, Node, Nodes, wait_until
from tests.support.nodes import fork_server
from thaiyyal.client import RetrySettings, SyncClient

ROUND_TRIPS_MS: Final = (80.0, 150.0, 200.0)
STABLE_S: Final = 0.5
JOINS_MAX: Final = 3


class Rig:
    """A formed cluster. `nodes.all` are the voters in the order of their regions, then the workers."""

    def __init__(self, net: Network, nodes: Nodes, directory: Path, step_options: Sequence[str]) -> None:
        self.network = net
        self.nodes = nodes
        self._directory = directory
        self._step_options = step_options
        self._free = [host for host in net.hosts if host > nodes.spare.host]
        access = {"name": "rig", "role": "admin", "tenant": "*"}
        self.token: str = nodes.all[0].ask("POST", "/v1/access/tokens", access)["text"]
        """An admin token that every node accepts."""

    def node(self, region: str, number: int = 0) -> Node:
        """Return the region's node with the given index."""
        return self.nodes.in_region(region)[number]

    def leader(self, *, outside: str | None = None, timeout_s: float = 30.0) -> Node:
        """Wait for a node that reports being the leader, ignoring the region `outside`. Raises `NodeTrouble`."""
        found: list[tuple[int, int]] = []

        def leads() -> bool:
            for node in self.nodes.all:
                if node.runs and not node.paused and node.region != outside:
                    with contextlib.suppress(OSError):
                        raft = node.ask("GET", "/v1/status", timeout_s=1.0).get("raft") or {}
                        if raft.get("role") == "leader":
                            found.append((raft["term"], node.host))
            return bool(found)

        wait_until(leads, timeout_s, "nobody leads", self.nodes.all[0])
        return self.nodes.at(max(found)[1])

    def client(self, *nodes: Node, **retry: Any) -> SyncClient:
        """Return a Python client for these nodes (default: all). `retry` holds fields of `RetrySettings`."""
        addresses = [node.api for node in nodes or self.nodes.all]
        return SyncClient(addresses, token=self.token, retry=RetrySettings(**retry))

    def command(self, node: Node, *words: str, timeout_s: float = 120.0) -> subprocess.CompletedProcess[str]:
        """Run `thaiyyal-node WORDS` on the client host, against this node."""
        environment = {
            **os.environ,
            "COLUMNS": "160",
            "THAIYYAL_API_TOKEN": self.token,
            "THAIYYAL_CONFIG": os.devnull,
            "THAIYYAL_NODE": node.api,
        }
        command = [*self.network.entering(self.network.client), sys.executable, "-m", "cli.main", *words]
        return subprocess.run(
            command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=timeout_s, check=False
        )

    def place_client(self, region: str | None) -> None:
        """Move the client host to a region. With None, the initial setting, it has no added delay to any node."""
        self.network.place(self.network.client, region)

    def cut(self, region: str, *, only_from: str | None = None, clients_too: bool = False) -> None:
        """Partition a region (see `Network.cut_region`). Without `clients_too`, clients still reach every node."""
        self.network.cut_region(region, only_from=only_from, clients_too=clients_too)

    def lose(self, region: str) -> None:
        """Make the region's hosts unreachable, even for clients, and kill its nodes."""
        self.network.power(self.network.hosts_in(region), on=False)
        for node in self.nodes.in_region(region):
            node.signal(signal.SIGKILL)
        for node in self.nodes.in_region(region):
            node.kill()
        self.network.forget_connections(node.host for node in self.nodes.in_region(region))

    def heal(self) -> None:
        """Remove all partitions, restart stopped nodes, and wait until all are up. Raises `NodeTrouble`."""
        self.network.heal()
        self.network.power(self.network.hosts, on=True)
        for node in self.nodes.all:
            node.signal(signal.SIGCONT)
            if not node.runs:
                node.launch()
        for node in self.nodes.all:
            node.wait_ready()

        def whole() -> bool:
            view = self.nodes.view()
            return bool(
                view and view["voters_live"] == view["voters"] and view["members_up"] >= len(self.nodes.all)
            )

        wait_until(whole, START_S, "the cluster is not whole", self.nodes.all[0])

    def join(self, region: str, *options: str) -> Node:
        """Add a node on a new host and wait until it is ready, at most `JOINS_MAX` times. Raises `NodeTrouble`."""
        if not self._free:
            raise ValueError(f"the rig has hosts for {JOINS_MAX} nodes that join")
        host = self._free.pop(0)
        self.network.place(host, region)
        steps = () if "witness" in options else self._step_options
        wanted = ("--voters", str(len(self.nodes.voters)))
        node = Node(
            self.network, host, self._directory, [*steps, *wanted, *options], program=[*INSTRUMENTED, "none"]
        )
        node.env = self.nodes.spare.env | {"LAB_TASKS": str(node.tasks_path)}
        node.is_copy = self.nodes.spare.is_copy
        via = self.leader()
        token = via.ask("POST", "/v1/cluster/tokens", {"role": "any", "uses": 1, "ttl_s": 600})["text"]
        self.nodes.all.append(node)
        node.launch("--join", f"{self.network.address(via.host)}:{CLUSTER_PORT}", "--token", token)
        node.wait_ready()
        return node


@contextlib.contextmanager
def rig(
    directory: Path,
    *,
    voters: Sequence[int] = (2, 2, 1),
    round_trips_ms: Sequence[float] = ROUND_TRIPS_MS,
    witness: bool = True,
    workers: Sequence[str] = (),
    options: Sequence[str] = (),
    step_options: Sequence[str] = ("--slots", "1"),
    env: Mapping[str, str] | None = None,
    stable_s: float = STABLE_S,
) -> Iterator[Rig]:
    """Yield a cluster with `voters` in eu-west, us-east, and ap-south, led by the first node of eu-west.

    `workers` lists the region of each worker. `options` apply to every node, and `step_options` to all but the witness.
    With `env`, nodes cannot be forked (tests/support/nodes/fork_server.py), so each start takes a second longer. Raises
    `LabRefused` or `NodeTrouble`.
    """
    layout = Layout(tuple(voters), tuple(round_trips_ms), witness)
    places = [*layout.places(0), *workers]
    directory.mkdir(parents=True, exist_ok=True)
    if not env:
        fork_server.prepare()
    with network(len(places) + 1 + JOINS_MAX, seed=1) as net:
        net.spread(dict(enumerate(places, start=1)), layout.round_trips())
        nodes = Nodes(
            net,
            directory,
            voters=sum(voters),
            workers=len(workers),
            options=options,
            step_options=step_options,
            witness=layout.witness,
        )
        for node in (*nodes.all, nodes.spare):
            node.env |= {"LAB_LOG_ENTRIES": "0", "LAB_STABLE_S": str(stable_s), **(env or {})}
            node.is_copy = not env
        try:
            nodes.form()
            yield Rig(net, nodes, directory, step_options)
        finally:
            nodes.close()
