"""Fixtures: one real node per test module, and a server that records requests."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any
from urllib.error import HTTPError

import pytest

from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node, run_cli
from tests.support.servers.ledger import Ledger, ledger


class EditorClient:
    """Calls a node's API as the editor does."""

    def __init__(self, process: EmbeddedNode) -> None:
        self.node = process

    def post(self, path: str, **body: Any) -> Any:
        """Send a request, and return the response body, even for an error."""
        try:
            return self.node.request("POST", f"/v1/{path}", body)
        except HTTPError as error:
            return json.loads(error.read())

    def run(self, workflow: Any, **inputs: Any) -> Any:
        return self.post("executions", workflow=workflow, inputs=inputs, wait_s=30)

    def look(self, workflow: Any, step: str, **more: Any) -> Any:
        return self.post("trials:look", workflow=workflow, step=step, **more)

    def evaluate(self, workflow: Any, step: str, text: str, **more: Any) -> Any:
        return self.post("trials:evaluate", workflow=workflow, step=step, text=text, **more)

    def trial(self, workflow: Any, step: str | None, **more: Any) -> Any:
        """Start a test run. Return its final `GET /v1/trials/{id}` response, or the error."""
        started = self.post("trials", workflow=workflow, step=step, **{"wait_s": 30, **more})
        return started if "code" in started else self.node.request("GET", f"/v1/trials/{started['id']}")


@pytest.fixture(scope="module")
def bench(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EditorClient]:
    options = (
        "--allow-http",
        "--allow-localhost",
        "--encrypt-payloads",
        "--load",
        "tests.features.editor.test_runs.own",
    )
    key = {"THAIYYAL_MASTER_KEY": run_cli("cluster", "encryption", "create-key").stdout.strip()}
    with embedded_node(tmp_path_factory.mktemp("trials") / "node", *options, env=key) as process:
        yield EditorClient(process)


@pytest.fixture
def sink() -> Iterator[Ledger]:
    with ledger() as found:
        yield found
