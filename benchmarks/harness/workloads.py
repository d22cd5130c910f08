"""The workflows of W1 to W5, and their expected responses."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Final

FAN_OUT: Final = 100
CHAIN: Final = 10


@dataclass(frozen=True, slots=True)
class Workload:
    """A benchmark workflow.

    `tasks` is the number of tasks per execution, or 0 to report only executions. `holds` is text that every correct
    response contains.
    """

    name: str
    title: str
    payload: dict[str, Any]
    tasks: int
    holds: bytes


def _edge(source: str, target: str) -> dict[str, str]:
    return {"id": f"{source}-{target}", "source": source, "target": target}


def _number(value: float = 1) -> dict[str, Any]:
    return {"id": "n", "type": "number", "data": {"value": value}}


def _chain(level: int, name: str, step_type: str, data: dict[str, Any], length: int) -> dict[str, Any]:
    ids = [f"s{position}" for position in range(1, length + 1)]
    steps = [{"id": step_id, "type": step_type, "data": data} for step_id in ids]
    edges = [_edge(source, target) for source, target in zip(["n", *ids], ids, strict=False)]
    return {"language": level, "workflow_id": name, "nodes": [_number(), *steps], "edges": edges}


def one_task(level: int) -> Workload:
    """W1: a number, followed by a custom step that adds one."""
    payload = _chain(level, "w1", "add_one", {}, 1)
    return Workload("w1", "W1 one-task executions", payload, 0, b'"final_output":2')


def effectful_chain(level: int) -> Workload:
    """W2: ten `add_one` steps in a row. Each is a separate task, whose result is committed before the next starts."""
    payload = _chain(level, "w2", "add_one", {}, CHAIN)
    return Workload("w2", f"W2 chain of {CHAIN} effectful tasks", payload, CHAIN, b'"final_output":11')


def write_chain(length: int) -> Workload:
    """Return a chain like W2, of any length."""
    name = f"chain-{length}"
    payload = _chain(2, name, "add_one", {}, length)
    return Workload(name, f"chain of {length} writes", payload, length, b'"final_output":%d' % (length + 1))


def pure_chain(level: int) -> Workload:
    """W2p: ten pure Python steps in a row, which make one task."""
    payload = _chain(level, "w2p", "add_one_pure", {}, CHAIN)
    return Workload("w2p", f"W2p chain of {CHAIN} pure steps", payload, 0, b'"final_output":11')


def fan_out(level: int) -> Workload:
    """W3: 100 parallel tasks, and a join of their results."""
    ids = [f"s{position}" for position in range(FAN_OUT)]
    nodes = [
        _number(),
        *({"id": step_id, "type": "add_one", "data": {}} for step_id in ids),
        {"id": "all", "type": "join", "data": {"join_strategy": "all"}},
    ]
    edges = [_edge("n", step_id) for step_id in ids] + [_edge(step_id, "all") for step_id in ids]
    payload = {"language": level, "workflow_id": "w3", "nodes": nodes, "edges": edges}
    return Workload(
        "w3", f"W3 fan-out to {FAN_OUT} tasks and join", payload, FAN_OUT, b'"status":"completed"'
    )


def waiting(level: int) -> Workload:
    """W4: an execution that waits."""
    nodes = [_number(), {"id": "wait", "type": "delay", "data": {"duration": "2h"}}]
    payload = {"language": level, "workflow_id": "w4", "nodes": nodes, "edges": [_edge("n", "wait")]}
    return Workload("w4", "W4 waiting executions", payload, 0, b'"id":"')


def registration(workload: Workload) -> bytes:
    """Body of POST /v1/workflows."""
    return json.dumps({"id": workload.name, "workflow": workload.payload}).encode()


def start_body(workload: Workload, *, wait_s: float) -> bytes:
    """Body of POST /v1/executions, by name."""
    return json.dumps({"workflow_id": workload.name, "wait_s": wait_s}).encode()


def batch_body(workload: Workload, size: int, *, wait_s: float) -> bytes:
    """Body of POST /v1/executions:batch."""
    return json.dumps({"executions": [{"workflow_id": workload.name}] * size, "wait_s": wait_s}).encode()
