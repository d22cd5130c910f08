"""A blocking HTTP client, which also measures the stalls of the node's event loop."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from time import sleep
from typing import Any, Final

from benchmarks.harness.node_under_test import Node, NodeFailed
from benchmarks.wide.row import Row, shortest_s
from thaiyyal._transport.credentials import find_local_access

STALL_RUNS: Final = 5
STALL_S_MAX: Final = 0.02


class BlockingApi:
    """A blocking client that does not parse responses, so that it adds little to the node's time."""

    def __init__(self, node: Node) -> None:
        self.address, self._process = f"{node.host}:{node.port}", node.processes[0]
        self._log_in()

    def restart_node(self) -> None:
        asyncio.run(self._process.restart())
        self._log_in()

    def _log_in(self) -> None:
        access = find_local_access(f"http://{self.address}")
        self._headers = {"Content-Type": "application/json"}
        if access is not None:
            self._headers["Authorization"] = f"Bearer {access.token}"

    def send(self, method: str, path: str, body: bytes | None = None) -> bytes:
        with closing(HTTPConnection(self.address)) as connection:
            connection.request(method, path, body, self._headers)
            response = connection.getresponse()
            if response.status >= 300:
                raise NodeFailed(f"status {response.status}: {response.read(1000)!r}")
            return response.read()

    def start(self, workflow: str, inputs: dict[str, int], **options: Any) -> str:
        body = json.dumps({"workflow_id": workflow, "inputs": inputs, **options}).encode()
        return str(json.loads(self.send("POST", "/v1/executions", body))["id"])

    def stall_row(self, case: str, work: Callable[[], object], prepare: Callable[[], object] = object) -> Row:
        """Return the slowest health check during `work`, in the run that other processes disturbed least."""
        stalls = []
        with ThreadPoolExecutor(1) as thread:
            for _ in range(STALL_RUNS):
                prepare()
                job, longest = thread.submit(work), 0.0
                while not (longest and job.done()):
                    longest = max(longest, shortest_s(partial(self.send, "GET", "/healthz"), 1))
                    sleep(0.002)
                job.result()
                stalls.append(longest)
        return Row(f"Longest stall: {case}", "HTTP", min(stalls), "20 ms", STALL_S_MAX, 1)
