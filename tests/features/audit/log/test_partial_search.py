"""Finds audit records by part of a name, and checks the details of token and budget records."""

import json

import pytest

from thaiyyal.client import SyncClient

pytestmark = pytest.mark.default_partition  # Tokens and budgets are recorded there.


def test_part_of_an_actor_action_or_target_matches_in_any_case(tenant):
    with tenant.client() as admin:
        token = admin.access.create_token("vera", role="author")
        with SyncClient(tenant.address, token=token.text) as vera:
            id = vera.start(
                {"language": 2, "nodes": [{"id": "a", "type": "log", "data": {"message": "a"}}]}
            ).id
        admin.access.revoke_token(token.id)

        def actions(**filters):
            assert not admin.audit.list(**filters)[0]
            return [each["action"] for each in admin.audit.list(partial=True, **filters)[0]]

        assert (
            actions(who="Vera")
            == actions(target=id[-10:])
            == actions(target=id.upper())
            == ["startExecution"]
        )
        assert actions(action="api token", target="VERA") == ["revokeApiToken", "createApiToken"]
        assert actions(action="revoke,start") == ["revokeApiToken", "startExecution"]
    found = json.loads(tenant.cli("audit", "list", "--action", "revoke", "--partial", "--json").stdout)
    assert [each["about"] for each in found["records"]] == [f"vera: author in {tenant.name}"]


def test_the_records_of_a_budget_have_its_amount(tenant):
    path = f"/v1/cost/budgets/{tenant.name}:month"
    tenant.node.request("PUT", path, {"amount": "250.5"})
    tenant.node.request("DELETE", path)
    records = tenant.node.request("GET", f"/v1/audit?partial=1&action=budget&target={tenant.name}")["records"]
    assert [(each["about"].split()[0], each["about"].split()[-1]) for each in records] == [
        ("250.5", "month")
    ] * 2
