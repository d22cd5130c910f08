"""A real node whose steps access external resources, and API helpers for tests of its access broker."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from node.identity.master_keys import new_key_text
from tests.support.nodes.node_process import NodeProcess, node


@contextmanager
def access_broker_node(directory: Path, steps: str, *options: str) -> Iterator[NodeProcess]:
    """Run a node that has a master key and loads the step types of the module `steps`."""
    key = directory / "master.key"
    if not key.exists():
        key.write_text(new_key_text(os.urandom(32)))
        key.chmod(0o600)
    with node(directory / "data", "--load", steps, "--master-key-file", str(key), *options) as running:
        yield running


def put_rules(served: NodeProcess, text: str) -> None:
    served.request("PUT", "/v1/access/rules", {"text": text, "remove_all": True})


def one_step(step: str, step_type: str, /, **data: Any) -> dict[str, Any]:
    """Return a workflow with one step and no retries."""
    drawn = {"id": step, "type": step_type, "data": data, "policy": {"retry": {"max_attempts": 1}}}
    return {"language": 2, "nodes": [drawn], "edges": []}


def run(served: NodeProcess, workflow_id: str, workflow: dict[str, Any] | None = None) -> Any:
    """Run a workflow, and return the finished execution. If `workflow` is given, register it first."""
    if workflow is not None:
        served.request("POST", "/v1/workflows", {"id": workflow_id, "workflow": workflow})
    return served.request("POST", "/v1/executions", {"workflow_id": workflow_id, "wait_s": 25})
