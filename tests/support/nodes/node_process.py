"""A node as a real process on loopback, for tests that kill it."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.request import Request

from benchmarks.harness.node_source import program_and_folder
from tests.support.http_requests import urlopen
from tests.support.nodes import fork_server

# Importing this module makes urlopen send the node's local credential.
from tests.support.nodes import login as login
from tests.waiting import wait_for_process
from thaiyyal.client import RetrySettings, SyncClient

ROOT = Path(__file__).resolve().parents[3]
STOP_TIMEOUT_S = 30.0
PORT_LOST = "another process took a port while the node was starting"


class NodeProcess:
    """A `thaiyyal-node start` process on a free port. Calling `start` after `kill` reuses the data directory."""

    def __init__(self, data_dir: Path, *options: str, env: dict[str, str] | None = None) -> None:
        self.data_dir = data_dir
        self.options = options
        self.log_path = data_dir.with_name(data_dir.name + ".log")
        self.env = {**os.environ, "THAIYYAL_CONFIG": os.devnull, **(env or {})}
        program, folder = program_and_folder()
        self.cwd = folder or ROOT
        self.program: Sequence[str | Path] = program
        self.process: subprocess.Popen[bytes] | None = None
        self.address = ""

    def launch(self, *, api: str | None = None) -> None:
        """Start the process without waiting for it. A restart reuses the previous API address."""
        api = api or self.address.removeprefix("http://") or "127.0.0.1:0"
        command = [*self.program, "start", "--data-dir", str(self.data_dir), "--api", api]
        if "--cluster" not in self.options:
            command += ["--cluster", "127.0.0.1:0"]
        command += ["--log-format", "json", *self.options]
        with self.log_path.open("ab") as log:
            self._log_from = log.tell()
            self.process = self._spawn(command, (0, log.fileno(), log.fileno()))

    def _spawn(self, command: Sequence[str | Path], streams: Sequence[int]) -> subprocess.Popen[bytes]:
        return fork_server.start(command, cwd=self.cwd, env=self.env, streams=streams)

    def start(self) -> NodeProcess:
        """Start the process and wait until it is ready."""
        self.launch()
        try:
            ready = self.wait_event("node.ready")
        except AssertionError:
            chooses_port = "--cluster" not in self.options or "127.0.0.1:0" in self.options
            if not chooses_port or PORT_LOST not in self.log_text():
                raise
            self.launch()  # Another process took the port that the node had chosen.
            ready = self.wait_event("node.ready")
        self.address = ready["api"]
        return self

    def wait_event(self, name: str) -> dict[str, Any]:
        """Wait for the first log record with this event name since the last start, and return it."""

        def find() -> dict[str, Any] | None:
            return next((line for line in self.events() if line.get("event") == name), None)

        return wait_for_process(self.process, find, log=self.log_text, what=name, every_s=0.01)

    def log_text(self) -> str:
        """Return the output of the process since its last start."""
        with self.log_path.open("rb") as log:
            log.seek(self._log_from)
            return log.read().decode(errors="replace")

    def events(self) -> list[dict[str, Any]]:
        """Return the JSON log records since the last start."""
        lines = [line for line in self.log_text().splitlines() if line.startswith("{") and line.endswith("}")]
        return [json.loads(line) for line in lines]

    def check_no_service_failed(self) -> None:
        """Fail the test if a service has crashed in any run of the node, because its restart would hide the bug."""
        if self.log_path.exists():
            lines = self.log_path.read_text(errors="replace").splitlines()
            assert [line for line in lines if '"node.service_failed"' in line] == []

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    @property
    def environment(self) -> dict[str, str]:
        """The variables that point the CLI at this node."""
        return {"THAIYYAL_NODE": self.address}

    def request(self, method: str, path: str, body: Any = None, *, timeout_s: float = 30.0) -> Any:
        """Send one API request and return the JSON of the response. Raises HTTPError for an error status."""
        data = None if body is None else json.dumps(body).encode()
        request = Request(self.address + path, data=data, method=method)
        request.add_header("Content-Type", "application/json")
        with urlopen(request, timeout=timeout_s) as answer:
            content = answer.read()
        return json.loads(content) if content else None

    def client(self, **retry: Any) -> SyncClient:
        return SyncClient(self.address, retry=RetrySettings(**retry))

    def kill(self) -> None:
        """Send SIGKILL, and wait for the process to exit."""
        assert self.process is not None
        self.process.kill()
        self.process.wait()

    def stop(self, number: int = signal.SIGTERM) -> int:
        """Signal the process to stop, and return its exit status."""
        assert self.process is not None
        if self.process.poll() is None:
            self.process.send_signal(number)
        return self.process.wait(STOP_TIMEOUT_S)

    def wait(self) -> int:
        """Wait for the process to exit, and return its exit status."""
        assert self.process is not None
        return self.process.wait(STOP_TIMEOUT_S)


class PatchedNode(NodeProcess):
    """A node that runs the Python code in `patch` before it starts. Its runners and other children run it too."""

    patch = ""

    def _spawn(self, command: Sequence[str | Path], streams: Sequence[int]) -> subprocess.Popen[bytes]:
        # The folder of a script is on its import path, which the node passes to its children.
        script = self.data_dir.with_name(f"{self.data_dir.name}-patch") / "sitecustomize.py"
        script.parent.mkdir(exist_ok=True)
        script.write_text(
            f"{self.patch}\nif __name__ == '__main__':\n    from cli.main import main\n    main()\n"
        )
        arguments = [str(word) for word in command[len(self.program) :]]
        return fork_server.start_script(script, arguments, env=self.env, streams=streams)


@contextmanager
def node(data_dir: Path, *options: str, env: dict[str, str] | None = None) -> Iterator[NodeProcess]:
    """Yield a ready node, and kill it on exit if it is still running."""
    process = NodeProcess(data_dir, *options, env=env)
    try:
        yield process.start()
        process.check_no_service_failed()
    finally:
        if process.process is not None and process.process.poll() is None:
            process.kill()


def run_cli(*arguments: str, node: NodeProcess | None = None, timeout_s: float = 60.0) -> Any:
    """Run the installed CLI as a process, and return its exit status and its output as text."""
    env = {**os.environ, "COLUMNS": "160"}
    if node is not None:
        env["THAIYYAL_NODE"] = node.address
    return fork_server.run([*fork_server.AS_SCRIPT, *arguments], env=env, timeout_s=timeout_s)
