"""Random workflows that nest writes in loops, children, retry policies and error ports."""

from __future__ import annotations

import copy
import random

ROOT = "order"
DEPTH_MAX = 3
WRITES_MAX = 24
"""The number of writes that one run of the root workflow may have."""


def edge_from(id: str) -> dict:
    """Return the start of the edge that is taken when this step has completed."""
    return {"source": id} | ({"sourceHandle": "done"} if id.startswith("loop") else {})


def connect(payload: dict, edge: dict | None, target: str) -> None:
    """Complete an edge with its target. Without an edge, the target is a first step."""
    if edge is not None:
        payload["edges"].append(edge | {"target": target})


class Workflows:
    """`payloads` holds the root workflow and its children by ID."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._names = 0
        self.payloads: dict[str, dict] = {}
        self._workflow(ROOT, depth=0, budget=WRITES_MAX)

    def next_version(self, workflow_id: str) -> dict:
        """Return a changed version. It renumbers the steps, and sometimes changes one of them."""
        payload = self.payloads[workflow_id] = copy.deepcopy(self.payloads[workflow_id])
        node = self._rng.choice(payload["nodes"])
        if node["type"] == "http" and self._rng.random() < 0.5:
            node["data"]["body"] = self._name("body")
        elif node["type"] == "sub_workflow" and self._rng.random() < 0.5:
            node["data"]["inputs"] = {"note": self._name("note")}
        payload["nodes"].insert(0, self._pure())
        return payload

    def _name(self, kind: str) -> str:
        self._names += 1
        return f"{kind}{self._names}"

    def _workflow(self, workflow_id: str, *, depth: int, budget: int) -> None:
        payload = {"language": 2, "nodes": [], "edges": []}
        self._block(payload, None, depth=depth, budget=budget)
        if self._rng.random() < 0.15:
            payload["policy"] = {"concurrency": {"key": "'account'", "max": 1}}
        self.payloads[workflow_id] = payload

    def _block(self, payload: dict, start: dict | None, *, depth: int, budget: int) -> None:
        """Add one to three steps, in sequence or side by side. `start` is the edge that leads to them."""
        count = self._rng.randint(1, min(3, budget))
        edge = start
        for _ in range(count):
            id = self._append(payload, edge, depth=depth, budget=budget // count)
            self._maybe_catch(payload, id)
            if self._rng.random() < 0.75:
                edge = edge_from(id)

    def _append(self, payload: dict, edge: dict | None, *, depth: int, budget: int) -> str:
        """Add a step at the end of `edge`, and return its ID."""
        step = self._step(payload, depth=depth, budget=budget)
        connect(payload, edge, step["id"])
        return step["id"]

    def _maybe_catch(self, payload: dict, id: str) -> None:
        if self._rng.random() < 0.15:
            handler = self._write() if self._rng.random() < 0.5 else self._pure()
            payload["nodes"].append(handler)
            connect(payload, {"source": id, "sourceHandle": "error"}, handler["id"])

    def _step(self, payload: dict, *, depth: int, budget: int) -> dict:
        kinds = ["write"] * 4 + ["pure"]
        if depth < DEPTH_MAX:
            kinds += ["child"] * 2 + (["for_each", "while_loop"] * 2 if budget >= 2 else [])
        kind = self._rng.choice(kinds)
        if kind == "write":
            step = self._write()
        elif kind == "pure":
            step = self._pure()
        elif kind == "child":
            step = self._child(depth=depth, budget=budget)
        else:
            step = self._loop(payload, kind, depth=depth, budget=budget)
        payload["nodes"].append(step)
        return step

    def _pure(self) -> dict:
        return {"id": self._name("compute"), "type": "expression", "data": {"expression": "1"}}

    def _write(self) -> dict:
        data = {"method": "POST", "url": "http://127.0.0.1/pay"}
        return {"id": self._name("pay"), "type": "http", "data": data, "policy": self._policy(timeout_s=0.6)}

    def _child(self, *, depth: int, budget: int) -> dict:
        workflow_id = self._name("child")
        self._workflow(workflow_id, depth=depth + 1, budget=budget)
        data = {"workflow_id": workflow_id, "inputs": {}}
        if self._rng.random() < 0.15:
            data["on_cancel"] = "abandon"
        return {
            "id": self._name("call"),
            "type": "sub_workflow",
            "data": data,
            "policy": self._policy(timeout_s=1.5),
        }

    def _loop(self, payload: dict, kind: str, *, depth: int, budget: int) -> dict:
        id, count = self._name("loop"), self._rng.randint(2, min(3, budget))
        if kind == "for_each":
            port = "item"
            data = {
                "items": list(range(count)),
                "max_concurrency": self._rng.randint(1, count),
                "tolerated_failures": self._rng.choice([0, 0, 1]),
            }
        else:
            port, data = "body", {"condition": f"index < {count}"}
        self._block(payload, {"source": id, "sourceHandle": port}, depth=depth + 1, budget=budget // count)
        return {"id": id, "type": kind, "data": data, "policy": self._policy(timeout_s=2.0)}

    def _policy(self, *, timeout_s: float) -> dict:
        policy: dict = {}
        if self._rng.random() < 0.4:
            policy["retry"] = {"max_attempts": self._rng.randint(2, 3), "initial_interval_s": 0.3}
        if self._rng.random() < 0.3:
            policy["on_exhausted"] = self._rng.choice(["dead_letter", "dead_letter", "pause"])
        if self._rng.random() < 0.1:
            policy["timeout_s"] = timeout_s
        return policy
