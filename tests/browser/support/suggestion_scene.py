"""Workflows whose executions lead to optimizer suggestions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import pairwise
from typing import Any

from tests.waiting import eventually
from thaiyyal.client import Start, SyncClient

OPTIONS = ("--load", "tests.browser.suggestion_steps")
Json = dict[str, Any]
_RETRY = {"retry": {"max_attempts": 3, "initial_interval_s": 0.001}}


def _service_step(id: str, **policy: Any) -> Json:
    data = {
        "about": "{{ inputs.number }}",
        "seconds": f"{{{{ inputs.{id}_s }}}}",
        "refusal": f"{{{{ inputs.{id} }}}}",
    }
    return {"id": id, "type": "ask_service", "data": data} | ({"policy": policy} if policy else {})


def _chain(*steps: Json) -> Json:
    ids = [step["id"] for step in steps]
    inputs: Json = {"number": {"type": "number", "default": 0}}
    for id in ids:
        inputs |= {id: {"type": "string", "default": ""}, f"{id}_s": {"type": "number", "default": 0}}
    edges = [{"source": one, "target": other} for one, other in pairwise(ids)]
    return {"language": 2, "inputs": inputs, "nodes": list(steps), "edges": edges}


def parcel(label: str = "Look up the address") -> Json:
    """Return a workflow whose step gets three attempts and has an error branch."""
    found = _chain(_service_step("address", **_RETRY))
    found["nodes"][0]["data"]["label"] = label
    found["nodes"].append({"id": "by_hand", "type": "expression", "data": {"expression": "0"}})
    found["edges"].append({"source": "address", "sourceHandle": "error", "target": "by_hand"})
    return found


def order() -> Json:
    """Return a workflow that calls three services in sequence."""
    return _chain(
        _service_step("quote", timeout_s=8, **_RETRY),
        _service_step("stock", **_RETRY),
        _service_step("notify", **_RETRY),
    )


def report() -> Json:
    """Return a workflow that calls a service and then waits for a duration given as an input."""
    found = _chain(_service_step("figures"))
    found["inputs"]["pause"] = {"type": "string", "default": "1ms"}
    found["nodes"].append({"id": "pause", "type": "delay", "data": {"duration": "{{ inputs.pause }}"}})
    found["edges"].append({"source": "figures", "target": "pause"})
    return found


def start(client: SyncClient, id: str, inputs: Iterable[Mapping[str, Any]]) -> None:
    """Start one execution per item of `inputs`, each with a distinct `number`."""
    client.batch([Start(workflow_id=id, inputs={"number": at, **each}) for at, each in enumerate(inputs)])


def wait_for_rows(client: SyncClient, count: int) -> None:
    """Wait until the analytics tables hold `count` executions."""
    eventually(
        lambda: client.analytics.sql("select count(*) from executions").rows[0][0] >= count,
        what="all executions in the tables",
    )
