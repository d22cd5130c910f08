"""Tests that the API refuses strings that are used as numbers."""

from __future__ import annotations

import pytest

from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.classified_data import flow, step
from thaiyyal.client import ApiError


def test_validation_and_registration_refuse_a_numeric_string_plus_a_number(tenant: Tenant) -> None:
    workflow = flow(step("a", "expression", expression="'12.50' + 1"))
    [problem] = tenant.request("POST", "/v1/workflows:validate", {"workflow": workflow})["problems"]
    assert problem["path"].endswith("nodes[0].data")
    with tenant.client() as client, pytest.raises(ApiError) as refused:
        client.register_workflow(workflow, workflow_id="total")
    assert str(refused.value) == f"workflow_invalid: nodes[0].data: {problem['message']}"
