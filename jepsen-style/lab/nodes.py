"""Runs node processes on the lab's hosts, with the same command that users run."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any, Final
from urllib.error import HTTPError, URLError
from urllib.request import ProxyHandler, Request, build_opener

from benchmarks.harness.project import ApplyFailed, apply_project
from lab.network import Network
from tests.support.nodes import fork_server

ROOT: Final = Path(__file__).resolve().parents[2]
API_PORT: Final = 7410
CLUSTER_PORT: Final = 7411
START_S: Final = 60.0
LOG_ENTRIES: Final = 80  # a few seconds of work, so a node that is down for longer needs a snapshot
INSTRUMENTED: Final = (sys.executable, str(Path(__file__).with_name("instrumented.py")))
_open = build_opener(ProxyHandler({})).open


class NodeTrouble(Exception):
    """A node failed at something that must always work. The message includes the end of its log."""


class Node:
    """One host's process. Its directory and options stay the same over restarts."""

    def __init__(
        self, network: Network, host: int, directory: Path, options: Sequence[str], *, program: Sequence[str]
    ) -> None:
        self.host = host
        self.directory = directory / f"node{host}"
        self.data_dir = self.directory / "data"
        self.log_path = directory / f"node{host}.log"
        self.tasks_path = directory / f"node{host}.tasks"
        self.is_worker = "worker" in options
        self.is_witness = "witness" in options
        self.region = network.regions.get(host, "")
        self.env = {"LAB_TASKS": str(self.tasks_path), "LAB_LOG_ENTRIES": str(LOG_ENTRIES)}
        self.api = f"http://{network.address(host)}:{API_PORT}"
        self.process: subprocess.Popen[bytes] | None = None
        self.id = ""
        self.paused = False
        # whether it is forked from a process with preloaded modules (tests/support/nodes/fork_server.py)
        self.is_copy = False
        self.has_session = False  # its own session keeps a starting node from starving others (autogroup)
        self.is_over = False  # stops an interrupted fault from starting it again
        self._network = network
        self.options = [*options, *(("--region", self.region) if self.region else ())]
        self._program = list(program)
        self.directory.mkdir(parents=True)

    def launch(self, *more: str) -> None:
        """Start the process without waiting for it. Raises `NodeTrouble` if the run is over."""
        if self.is_over:
            raise NodeTrouble(f"node {self.host} is not started any more: the run is over")
        address = self._network.address(self.host)
        words = [
            "start", "--data-dir", str(self.data_dir),
            "--api", f"{address}:{API_PORT}", "--api-insecure", "--cluster", f"{address}:{CLUSTER_PORT}",
            "--log-format", "json", *self.options, *more,
        ]  # fmt: skip
        # Allow cached bytecode, as in an installation. Without it, each start takes a second longer.
        environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTHONDONTWRITEBYTECODE": "", **self.env}
        with self.log_path.open("ab") as log:
            if self.is_copy:
                environment["LAB_HOST"] = str(self._network.namespace(self.host))
                _, script, *first = self._program
                streams = (0, log.fileno(), log.fileno())
                self.process = fork_server.start_script(
                    Path(script), [*first, *words], env=environment, streams=streams
                )
            else:
                command = [*self._network.entering(self.host), *self._program, *words]
                self.process = subprocess.Popen(
                    command,
                    cwd=ROOT,
                    stdout=log,
                    stderr=log,
                    env=environment,
                    start_new_session=self.has_session,
                )
        self.paused = False

    @property
    def runs(self) -> bool:
        """Whether the process exists, even if it is paused."""
        return self.process is not None and self.process.poll() is None

    def token(self) -> str:
        """Return the node's local access token, which changes at every start."""
        try:
            text: str = json.loads((self.data_dir / "local-access.json").read_text())["token"]
        except OSError, ValueError:
            return ""
        return text

    def ask(self, method: str, path: str, body: Any = None, *, timeout_s: float = 5.0) -> Any:
        """Send one API request on behalf of the harness."""
        headers = {"Authorization": f"Bearer {self.token()}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        try:
            with _open(Request(self.api + path, data, headers, method=method), timeout=timeout_s) as answer:
                content = answer.read()
        except HTTPError as error:
            error.close()
            raise
        return json.loads(content) if content else None

    def apply(self, steps: Sequence[Path]) -> None:
        """Deploy these files to the cluster as the steps of a project. Raises `NodeTrouble`."""
        try:
            apply_project(self.api, steps=steps, name="lab", environment={"THAIYYAL_API_TOKEN": self.token()})
        except ApplyFailed as error:
            raise NodeTrouble(f"{error}\n{self.log_end()}") from None

    def wait_ready(self) -> None:
        """Wait until the node accepts starts. Raises `NodeTrouble`."""
        wait_until(lambda: self._is_ready(), START_S, f"node {self.host} is not ready", self)
        self.id = self.ask("GET", "/v1/status")["node_id"]

    def _is_ready(self) -> bool:
        if not self.runs:
            raise NodeTrouble(f"node {self.host} has ended:\n{self.log_end()}")
        self.ask("GET", "/readyz")
        return True

    def signal(self, number: int) -> None:
        """Send a signal to the node process only. Its runners exit when it does."""
        if self.process is not None and self.process.poll() is None:
            os.kill(self.process.pid, number)
            self.paused = {signal.SIGSTOP: True, signal.SIGCONT: False}.get(number, self.paused)  # type: ignore[call-overload]

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self.signal(signal.SIGKILL)
        if self.process is not None:
            self.process.wait()

    def wait_end(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` for the process to exit."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            if self.process is not None:
                self.process.wait(timeout_s)

    def stop(self, timeout_s: float = 30.0) -> int:
        """Stop the node as a service manager would, and return its exit status."""
        self.signal(signal.SIGCONT)
        self.signal(signal.SIGTERM)
        return self.process.wait(timeout_s) if self.process is not None else 0

    def log_end(self, lines: int = 15) -> str:
        """Return the last lines of the log, for error messages."""
        return "\n".join(self.log_path.read_text(errors="replace").splitlines()[-lines:])


class Nodes:
    """The cluster's nodes in host order: voters, then workers, then a spare for joining later.

    Each node uses the region of its host. `witness` names the region whose voter is a witness, which gets no
    `step_options`.
    """

    def __init__(
        self,
        network: Network,
        directory: Path,
        *,
        voters: int,
        workers: int,
        options: Sequence[str] = (),
        step_options: Sequence[str] = (),
        witness: str = "",
        broken: str = "none",
    ) -> None:
        wanted = ("--voters", str(voters))
        roles = [(*step_options, *wanted)] * voters + [(*step_options, "--role", "worker")] * workers
        roles.append((*step_options, *wanted))
        if witness:
            roles[network.hosts_in(witness)[0] - 1] = (*wanted, "--role", "witness")
        *self.all, self.spare = [
            Node(network, host, directory, [*options, *role], program=[*INSTRUMENTED, broken])
            for host, role in enumerate(roles, start=1)
        ]
        self.voters = self.all[:voters]
        self.workers = self.all[voters:]
        self.gone: list[Node] = []
        self._network = network

    def at(self, host: int) -> Node:
        """The node of this host."""
        return next(node for node in (*self.all, *self.gone) if node.host == host)

    def in_region(self, region: str) -> list[Node]:
        """Return the region's nodes, running or not."""
        return [node for node in self.all if node.region == region]

    def give_up(self, nodes: Collection[Node]) -> None:
        """Move permanently lost nodes from all other lists to `gone`."""
        self.gone += nodes
        for each in (self.all, self.voters, self.workers):
            each[:] = [node for node in each if node not in nodes]

    def form(self) -> None:
        """Bootstrap the cluster, join the other nodes, and wait until all voters are live. Raises `NodeTrouble`."""
        founder, *others = self.all
        founder.launch()
        founder.wait_ready()
        token = founder.ask(
            "POST", "/v1/cluster/tokens", {"role": "any", "uses": max(len(others), 1), "ttl_s": 600}
        )["text"]
        seed = f"{self._network.address(founder.host)}:{CLUSTER_PORT}"
        for node in others:
            node.launch("--join", seed, "--token", token)
        for node in others:
            node.wait_ready()

        def formed() -> bool:
            view = founder.ask("GET", "/v1/cluster")
            return bool(view["voters_live"] == len(self.voters) and view["members_up"] == len(self.all))

        wait_until(formed, START_S, "the cluster does not form", founder)

    def view(self, asked: Collection[Node] | None = None) -> dict[str, Any] | None:
        """Return `GET /v1/cluster` from the first node that responds and knows a leader."""
        for node in asked or self.all:
            if node.runs and not node.paused:
                try:
                    found: dict[str, Any] = node.ask("GET", "/v1/cluster", timeout_s=1.0)
                except URLError, OSError, ValueError:
                    continue
                if found["leader_id"]:
                    return found
        return None

    def leader(self) -> Node | None:
        """Return the leader according to the cluster view."""
        view = self.view()
        return next((node for node in self.all if view and node.id == view["leader_id"]), None)

    def close(self) -> None:
        """End every process, paused ones too."""
        for node in (*self.all, self.spare):
            node.is_over = True
            node.kill()


def wait_until(check: Callable[[], bool], timeout_s: float, what: str, node: Node) -> None:
    """Wait until `check` returns true, or raise `NodeTrouble`. Network and parsing errors count as false."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            if check():
                return
            last = "false"
        except (URLError, OSError, ValueError, KeyError) as error:
            last = repr(error)
        if time.monotonic() > deadline:
            raise NodeTrouble(f"{what} after {timeout_s:g} s ({last}):\n{node.log_end()}")
        time.sleep(0.05)
