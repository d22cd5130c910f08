"""A cluster of real processes on loopback, for tests that kill, stop and restart its nodes.

with running_cluster(tmp_path, voters=3, workers=1) as cluster:
    cluster.leader().kill()
"""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from tests.support.nodes.node_process import NodeProcess
from tests.waiting import eventually
from thaiyyal.client import RetrySettings, SyncClient

FORM_TIMEOUT_S = 90.0


class Cluster:
    """The nodes of a cluster, by name. v0, v1, … may vote, and w0, w1, … are workers."""

    node_type: Any = NodeProcess

    def __init__(
        self, directory: Path, *, options: Sequence[str] = (), env: dict[str, str] | None = None
    ) -> None:
        self.directory = directory
        self.options = list(options)
        self.env = env
        self.nodes: dict[str, NodeProcess] = {}
        self.ids: dict[str, str] = {}

    # ---- Adding nodes --------------------------------------------------------------------------------------

    def add(self, name: str, *, options: Sequence[str] = (), start: bool = True) -> NodeProcess:
        """Add a node. The first one bootstraps the cluster, and the others join with a token."""
        command = ["--cluster", "127.0.0.1:0", *self.options, *options]
        if self.nodes:
            via = self.alive()[0]
            token = via.request("POST", "/v1/cluster/tokens", {"role": "any", "ttl_s": 600, "uses": 1})
            command += ["--join", self.cluster_address(via), "--token", token["text"]]
        if name.startswith("w"):
            command += ["--role", "worker"]
        node = self.nodes[name] = self.node_type(self.directory / name, *command, env=self.env)
        if start:
            node.start()
            self.note(name)
        return node

    def note(self, name: str) -> None:
        """Record the node's id, and pin its cluster address so that its peers find it after a restart."""
        node = self.nodes[name]
        ready = node.wait_event("node.ready")
        self.ids[name] = ready["node_id"]
        options = list(node.options)
        options[options.index("--cluster") + 1] = ready["cluster"]
        node.options = tuple(options)

    def cluster_address(self, node: NodeProcess) -> str:
        """Return the host:port at which peers reach the node."""
        return str(node.wait_event("node.ready")["cluster"])

    # ---- Inspection ----------------------------------------------------------------------------------------

    def alive(self) -> list[NodeProcess]:
        """Return the nodes whose process is running."""
        return [
            node for node in self.nodes.values() if node.process is not None and node.process.poll() is None
        ]

    def name_of(self, node_id: str) -> str:
        """Return the name of the node with the given id."""
        [name] = [name for name, known in self.ids.items() if known == node_id]
        return name

    def view(self, via: NodeProcess | None = None) -> dict[str, Any]:
        """Return the response to `GET /v1/cluster`."""
        found: dict[str, Any] = (via or self.alive()[0]).request("GET", "/v1/cluster", timeout_s=5)
        return found

    def members(self, via: NodeProcess | None = None) -> dict[str, dict[str, Any]]:
        """Return the members from `GET /v1/cluster/members`, by node name."""
        answer = (via or self.alive()[0]).request("GET", "/v1/cluster/members", timeout_s=5)
        names = {node_id: name for name, node_id in self.ids.items()}
        return {names.get(member["id"], member["id"]): member for member in answer["members"]}

    def client(self, **retry: Any) -> SyncClient:
        """Return a client that fails over between all nodes."""
        return SyncClient([node.address for node in self.nodes.values()], retry=RetrySettings(**retry))

    def leader(self, *, timeout_s: float = 20.0) -> NodeProcess:
        """Wait until there is a running leader, and return it."""

        def look() -> NodeProcess | None:
            leader_id = self.view()["leader_id"]
            node = self.nodes[self.name_of(leader_id)] if leader_id else None
            return node if node in self.alive() else None

        found = eventually(look, timeout_s=timeout_s, what="a leader")
        assert found is not None
        return found

    def wait_formed(self, *, voters: int, up: int, timeout_s: float = FORM_TIMEOUT_S) -> None:
        """Wait until the cluster has `voters` live voters, and at least `up` members are up."""

        def formed() -> bool:
            view = self.view()
            return bool(
                view["voters"] == voters and view["voters_live"] == voters and view["members_up"] >= up
            )

        try:
            eventually(formed, timeout_s=timeout_s, what=f"{voters} voters and {up} members up", every_s=0.2)
        except AssertionError as error:
            ended = {
                name: node.process and node.process.returncode
                for name, node in self.nodes.items()
                if node not in self.alive()
            }
            raise AssertionError(f"{error}; ended: {ended}; {self.view()}; {self.members()}") from error

    # ---- Fault injection -----------------------------------------------------------------------------------

    def pause(self, node: NodeProcess) -> None:
        """Send SIGSTOP, so that the process still exists but no longer responds."""
        os.kill(node.pid, signal.SIGSTOP)

    def resume(self, node: NodeProcess) -> None:
        """Send SIGCONT."""
        os.kill(node.pid, signal.SIGCONT)

    def close(self) -> None:
        """Kill every node."""
        for node in self.nodes.values():
            with contextlib.suppress(ProcessLookupError):
                if node.process is not None and node.process.poll() is None:
                    self.resume(node)
            node.kill()


@contextlib.contextmanager
def running_cluster(
    directory: Path,
    *,
    voters: int = 3,
    workers: int = 0,
    options: Sequence[str] = (),
    env: dict[str, str] | None = None,
) -> Iterator[Cluster]:
    """Start a cluster, and wait until all voters vote and all members are up. Kill the nodes on exit."""
    directory.mkdir(parents=True, exist_ok=True)
    cluster = Cluster(directory, options=options, env=env)
    try:
        for number in range(voters):
            cluster.add(f"v{number}")
        for number in range(workers):
            cluster.add(f"w{number}")
        cluster.wait_formed(voters=voters, up=voters + workers)
        yield cluster
        for node in cluster.nodes.values():
            node.check_no_service_failed()
    finally:
        cluster.close()
