"""Tests `thaiyyal-node approvals history`."""

import json

from tests.waiting import eventually


def test_a_closed_approval_is_listed_with_its_requester(tenant):
    with tenant.client() as client:
        id = client.start({"language": 2, "nodes": [{"id": "boss", "type": "approval"}]}).id
        eventually(lambda: client.approvals.list()[1], what="the approval")
        client.signal(id, "approval:boss", {"approved": False})
        client.wait(id)
    [listed] = json.loads(tenant.cli("approvals", "history", "--json").stdout)["approvals"]
    assert (listed["id"], listed["status"]) == (f"{id}/boss", "decided")
    assert listed["requested_by"][0].endswith("(test)")
    assert "decided" in tenant.cli("approvals", "history").stdout
