"""Deleting a trigger spares its waiting executions that other callers have joined."""

from __future__ import annotations

from typing import Any

import pytest

from tests.features.triggers.test_webhooks import send
from tests.support.nodes.embedded_node import Tenant

ECHO = {"id": "echo", "type": "expression", "data": {"expression": "length(inputs.batch)"}}
BATCH = {"language": 2, "policy": {"batch": {"size": 3, "wait": "1h"}}, "nodes": [ECHO]}


def webhook(tenant: Tenant, name: str) -> str:
    body = {"workflow": "batch", "when": {"hook": True}}
    return str(tenant.address + tenant.request("PUT", f"/v1/schedules/{name}", body)["address"])


def start(tenant: Tenant) -> Any:
    return tenant.request("POST", "/v1/executions", {"workflow_id": "batch"})["id"]


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("joiner", ["api", "other webhook", "same webhook"])
def test_only_the_starts_of_the_deleted_trigger_may_be_cancelled(
    tenant: Tenant, joiner: str, is_paused: bool
) -> None:
    tenant.request("POST", "/v1/workflows", {"id": "batch", "workflow": BATCH})
    url = webhook(tenant, "first")
    id = send(url, b"{}", {}).json()["execution_id"]
    if joiner == "api":
        assert start(tenant) == id
    else:
        url = url if joiner == "same webhook" else webhook(tenant, "second")
        assert send(url, b"{}", {}).json()["execution_id"] == id
    if is_paused:
        tenant.request("POST", "/v1/schedules/first/pause", {})
    tenant.request("DELETE", f"/v1/schedules/first?force={str(joiner == 'same webhook').lower()}")
    start(tenant)
    ended = tenant.request("GET", f"/v1/executions/{id}?wait_s=20")
    expected = ("cancelled", None) if joiner == "same webhook" else ("completed", 3)
    assert (ended["status"], ended.get("final_output")) == expected
