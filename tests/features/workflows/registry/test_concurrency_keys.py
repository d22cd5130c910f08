"""Concurrency keys on a real node."""

from __future__ import annotations

from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.classified_data import flow, step


def test_registration_warns_until_a_shared_key_has_a_scope(tenant: Tenant) -> None:
    def register(id: str, **limit: str) -> list[str]:
        policy = {"concurrency": {"key": "inputs.id", "max": 1, **limit}}
        workflow = flow(step("a", "number", value=1), policy=policy)
        return list(
            tenant.request("POST", "/v1/workflows", {"id": id, "workflow": workflow}).get("warnings", [])
        )

    assert register("payroll") == []
    [warning] = register("preview")
    assert "payroll" in warning
    assert register("preview", scope="workflow") == []
