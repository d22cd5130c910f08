"""A signal with `start` at the limit of live executions."""

from __future__ import annotations

import json
from typing import Any

from tests.features.triggers.test_webhooks import send
from tests.support.nodes.embedded_node import Tenant

ORDER = {"language": 2, "nodes": [{"id": "paid", "type": "wait_signal", "data": {"name": "paid"}}]}


def test_the_limit_refuses_only_a_signal_that_needs_a_new_execution(tenant: Tenant) -> None:
    def signal(key: str) -> Any:
        body = json.dumps({"payload": 20, "key": "once", "start": {}}).encode()
        headers = {**tenant.headers, "Content-Type": "application/json"}
        return send(f"{tenant.address}/v1/executions/order%2F{key}/signals/paid", body, headers)

    tenant.request("POST", "/v1/workflows", {"id": "order", "workflow": ORDER})
    id = tenant.request("POST", "/v1/executions", {"workflow_id": "order", "business_key": "1"})["id"]
    tenant.node.request("PUT", f"/v1/access/quotas/{tenant.name}", {"executions_live_max": 0})
    assert signal("1").json().get("id") == id
    assert tenant.request("GET", f"/v1/executions/{id}?wait_s=20")["final_output"]["payload"] == 20
    assert signal("1").json().get("id") == id
    assert signal("2").status == 429
