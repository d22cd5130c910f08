"""An approval succeeds if its tenant moves between the approval and the execution of the change."""

import asyncio
from dataclasses import replace

import pytest

from node.features.approvals.change_requests import api
from tests.support.nodes.embedded_node import embedded_node
from thaiyyal import ApprovalRequired

RULES = """@id("four-eyes") @agree("1 of role:admin")
    forbid (principal, action == Action::"executions:operate", resource) unless { principal in Role::"admin" };"""
WAITING = {"language": 2, "nodes": [{"id": "a", "type": "wait_signal", "data": {"name": "go"}}], "edges": []}


def test_an_approved_change_is_executed_in_the_new_partition(tmp_path, monkeypatch):
    execute = api._execute_if_approved

    async def move_and_execute(call, view):
        await asyncio.to_thread(node.place_in_partition, tenant.name)
        return await execute(call, view)

    with embedded_node(tmp_path) as node:
        tenant = node.new_tenant()
        token = tenant.request("POST", "/v1/access/tokens", {"name": "otto", "role": "operator"})["text"]
        tenant.request("PUT", "/v1/access/rules", {"text": RULES})
        with tenant.client() as admin, replace(tenant, token=token).client() as operator:
            id = admin.start(WAITING).id
            with pytest.raises(ApprovalRequired) as pending:
                operator.terminate(id)
            monkeypatch.setattr(api, "_execute_if_approved", move_and_execute)
            assert admin.approvals.approve(pending.value.request).status == "done"
            assert admin.get(id).status == "terminated"
