"""A grant or permission check for an API token that does not exist is refused."""

from __future__ import annotations

import pytest

from tests.support.nodes.embedded_node import Tenant
from thaiyyal.client import ApiError, SyncClient


def refusal(client: SyncClient, who: str) -> str:
    with pytest.raises(ApiError) as raised:
        client.access.grant("operator", who=who, reason="on call")
    assert raised.value.code == "invalid_value"
    return str(raised.value)


def test_a_grant_needs_an_existing_token_and_only_managers_get_a_suggestion(tenant: Tenant) -> None:
    with tenant.node.client() as root:
        admin, deployer = [
            root.access.create_token(name, role=role, tenant=tenant.name)
            for name, role in (("ann", "admin"), ("deployer", "viewer"))
        ]
        foreign = root.access.create_token("stranger", role="viewer", tenant=f"{tenant.name}-other")
    with SyncClient(tenant.node.address, token=admin.text) as client:
        refusal(client, "token:nope")
        refusal(client, f"token:{foreign.id}")
        assert foreign.id not in refusal(client, "token:stranger")
        for typo in "deployer", deployer.id[:-1]:
            assert f"token:{deployer.id}" in refusal(client, f"token:{typo}")
        with pytest.raises(ApiError, check=lambda error: error.code == "invalid_value"):
            client.access.why("executions:read", who="token:nope")
        for who in f"token:{deployer.id}", "someone", "group:finance":
            assert client.access.grant("operator", who=who, reason="on call")["who"] == who
    with SyncClient(tenant.node.address, token=deployer.text) as client:
        assert admin.id not in refusal(client, "token:ann")
