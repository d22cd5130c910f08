"""Workflows and callers for the tests of data classification."""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.request import Request

from node.identity.master_keys import new_key_text
from tests.support.http_requests import urlopen
from tests.support.nodes.node_process import NodeProcess


def options(folder: Path) -> tuple[str, ...]:
    """Create a master key in `folder`, and return the options of a node that can encrypt data."""
    (folder / "key").write_text(new_key_text(os.urandom(32)))
    return (
        "--slots",
        "1",
        "--master-key-file",
        str(folder / "key"),
        "--load",
        "tests.process.language_v2_steps",
    )


def step(id: str, kind: str, mark: str = "", **data: Any) -> dict[str, Any]:
    return {"id": id, "type": kind, "data": data} | ({"class": mark} if mark else {})


def register(node: NodeProcess, id: str, *steps: dict[str, Any], edges: str = "", **more: Any) -> None:
    """Register a workflow. `edges` has the form `a>b each>body>item`, where the third part is the source port."""
    names = ("source", "target", "sourceHandle")
    drawn = [dict(zip(names, each.split(">"), strict=False)) for each in edges.split()]
    node.request(
        "POST",
        "/v1/workflows",
        {"id": id, "workflow": {"language": 2, "nodes": steps, "edges": drawn, **more}},
    )


def run(node: NodeProcess, id: str, wait_s: float = 20, **inputs: Any) -> Any:
    return node.request("POST", "/v1/executions", {"workflow_id": id, "inputs": inputs, "wait_s": wait_s})


def person(node: NodeProcess, role: str, tenant: str = "default") -> Callable[..., Any]:
    """Return a function like `node.request` that uses a token with the given role."""
    token = node.request("POST", "/v1/access/tokens", {"name": role, "role": role, "tenant": tenant})["text"]
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

    def request(method: str, path: str, body: Any = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        with urlopen(Request(node.address + path, data, headers, method=method), timeout=30) as answer:
            return json.loads(answer.read())

    return request
