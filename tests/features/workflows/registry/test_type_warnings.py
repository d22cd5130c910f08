"""Tests that the API warns about strings that are used as numbers."""

from __future__ import annotations

from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.classified_data import flow, step


def test_validation_and_registration_warn_about_a_numeric_string_plus_a_number(tenant: Tenant) -> None:
    workflow = flow(step("a", "expression", expression="'12.50' + 1"))
    [warning] = tenant.request("POST", "/v1/workflows:validate", {"workflow": workflow})["warnings"]
    assert warning["path"].endswith("nodes[0].data")
    registered = tenant.request("POST", "/v1/workflows", {"id": "total", "workflow": workflow})
    assert registered["warnings"] == [f"nodes[0].data: {warning['message']}"]
