"""Creates real dead letters by running workflows that fail."""

from __future__ import annotations

from typing import Any

from node.coordinator.state.executions.deadletters import number_of
from tests.support.nodes.embedded_node import Tenant
from tests.waiting import eventually

ERROR_CODE = "expression"


def shop(**pay: Any) -> dict[str, Any]:
    """Return a workflow whose step `pay` fails for its input, which is {"n": 3}. It succeeds for any other number."""
    return {
        "language": 2,
        "workflow_id": "shop",
        "nodes": [
            {"id": "order", "type": "set", "data": {"values": {"n": 3}}},
            {
                "id": "pay",
                "type": "set",
                "data": {"values": {"share": "{{ 6 / (input.n - 3) }}"}},
                "policy": {"on_exhausted": "dead_letter"},
                **pay,
            },
        ],
        "edges": [{"source": "order", "target": "pay"}],
    }


def shop_loop(**pay: Any) -> dict[str, Any]:
    """Return a workflow whose step `pay` fails for the third item of a loop. Its input cannot be edited."""
    workflow = shop(**{"data": {"values": {"share": "{{ 6 / (item - node.order.n) }}"}}, **pay})
    workflow["nodes"].append({"id": "each", "type": "for_each", "data": {"items": "{{ [1, 2, 3] }}"}})
    workflow["edges"] = [
        {"source": "order", "target": "each"},
        {"source": "each", "sourceHandle": "item", "target": "pay"},
    ]
    return workflow


def dead_letter_ids(tenant: Tenant) -> list[str]:
    """Return the ids of the tenant's dead letters, oldest first."""
    with tenant.client() as client:
        return [letter.id for letter in client.dead_letters.export()][::-1]


def add_dead_letters(tenant: Tenant, count: int, workflow: dict[str, Any] | None = None) -> list[str]:
    """Run a failing workflow `count` times, and return the ids of the new dead letters, oldest first."""

    def total() -> int:
        return tenant.request("GET", "/v1/dead-letters:groups")["dead_letters"]

    before = total()
    body = {"executions": [{"workflow": workflow or shop()}] * count}
    for started in tenant.request("POST", "/v1/executions:batch", body)["executions"]:
        assert "problem" not in started, started
    eventually(lambda: total() == before + count, what="the dead letters", every_s=0.005)
    ids = dead_letter_ids(tenant)[before:]
    assert len(set(ids)) == count
    return sorted(ids, key=number_of)
