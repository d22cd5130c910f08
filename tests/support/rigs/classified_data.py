"""Compact workflow builders and authenticated callers for tests of classified data on real nodes."""

from __future__ import annotations

import json
import os
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from node.identity.master_keys import new_key_text
from tests.waiting import eventually


def node_options(directory: Path) -> tuple[str, ...]:
    """Create a master key in `directory`, and return node options that use it."""
    key = directory / "master.key"
    key.write_text(new_key_text(os.urandom(32)))
    steps = ("--load", "tests.process.language_v2_steps", "--allow-http", "--allow-localhost")
    return ("--slots", "1", *steps, "--master-key-file", str(key))


def step(id, kind, beside=None, **data):
    return {"id": id, "type": kind, "data": data, **(beside or {})}


def flow(*steps, edges="", **more):
    """Build a workflow. `edges` has the form `a>b b.error>c`."""
    pairs = [each.split(">") for each in edges.split()]
    ends = [(*source.partition(".")[::2], target) for source, target in pairs]
    links = [{"source": a, "target": b} | ({"sourceHandle": port} if port else {}) for a, port, b in ends]
    return {"language": 2, "nodes": list(steps), "edges": links, **more}


class Refused(Exception):
    def __init__(self, status, problem):
        super().__init__(f"{status} {problem.get('code')}: {problem.get('detail')}")


class Person:
    """A user who sends requests to one node."""

    def __init__(self, node, **headers):
        self.node, self.headers = node, {name.replace("_", "-"): text for name, text in headers.items()}

    def but(self, **headers):
        return Person(self.node, **(self.headers | headers))

    def at(self, node):
        return Person(node, **self.headers)

    def with_role(self, role, name=None):
        token = self.post("/v1/access/tokens", name=name or role, role=role)
        return self.but(Authorization=f"Bearer {token['text']}")

    def send(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json", **self.headers}
        try:
            with urlopen(
                Request(self.node.address + path, data, headers, method=method), timeout=70
            ) as answer:
                return json.loads(answer.read() or "null")
        except HTTPError as error:
            with error:
                raise Refused(error.code, json.loads(error.read())) from None

    def get(self, path):
        return self.send("GET", path)

    def post(self, path, **body):
        return self.send("POST", path, body)

    def register(self, id, workflow):
        return self.post("/v1/workflows", id=id, name=id, workflow=workflow)

    def start(self, workflow, inputs, **more):
        named = {"workflow_id" if isinstance(workflow, str) else "workflow": workflow}
        return self.post("/v1/executions", **named, inputs=inputs, **more)

    def run(self, workflow, inputs, **more):
        return self.start(workflow, inputs, wait_s=60, **more)

    def ended(self, execution):
        return self.get(f"/v1/executions/{execution['id']}?wait_s=60")

    def inputs(self, execution):
        return self.get(f"/v1/executions/{execution['id']}/definition")["inputs"]

    def soon(self, path, field):
        return eventually(lambda: self.get(path)[field], what=path)
