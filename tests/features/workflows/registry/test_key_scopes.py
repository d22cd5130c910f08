"""The scopes of concurrency keys, cache keys and limiters on a real node."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.coordinator.leader.versions import registry
from node.errors import Conflict, Unavailable
from node.language import codec
from node.schema.feature_levels import LEVEL_0_23
from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.classified_data import flow, step
from tests.support.rigs.language_v2_rig import v2
from thaiyyal.client import ApiError, SyncClient


def limited(value: int = 1, **limit: str) -> dict[str, Any]:
    policy = {"concurrency": {"key": "inputs.id", "max": 1, **limit}}
    return flow(step("a", "number", value=value), policy=policy)


def refused_paths(refused: pytest.ExceptionInfo[ApiError]) -> list[str]:
    assert {each["code"] for each in refused.value.problems} == {"scope_missing"}
    return [each["path"] for each in refused.value.problems]


@pytest.fixture
def client(tenant: Tenant):
    with tenant.client() as client:
        yield client


def test_a_concurrency_key_of_another_workflow_is_refused_until_it_has_a_scope(client: SyncClient) -> None:
    client.register_workflow(limited(), workflow_id="payroll")
    client.register_workflow(limited(2), workflow_id="payroll")
    with pytest.raises(ApiError) as refused:
        client.register_workflow(limited(), workflow_id="preview")
    assert refused_paths(refused) == ["policy.concurrency.key"]
    assert "payroll" in refused.value.detail
    client.register_workflow(limited(scope="tenant"), workflow_id="preview")
    assert client.register_workflow(limited(2), workflow_id="payroll").version == 2, "it is already stored"


def test_an_inline_start_is_refused_only_for_the_key_of_another_workflow(client: SyncClient) -> None:
    client.register_workflow(limited(), workflow_id="payroll")
    with pytest.raises(ApiError) as refused:
        client.run(limited(2), inputs={"id": 42})
    assert refused_paths(refused) == ["policy.concurrency.key"]
    for allowed in (limited(), limited(2) | {"workflow_id": "payroll"}, limited(2, scope="workflow")):
        assert client.run(allowed, inputs={"id": 42}).error is None


def storing(**data: str) -> dict[str, Any]:
    keep = step("keep", "cache", cache_op="set", cache_key="A42", **data)
    return flow(step("salary", "number", value=90_000), keep, edges="salary>keep")


def reading(**data: str) -> dict[str, Any]:
    return flow(step("product", "cache", cache_op="get", cache_key="A42", **data))


def test_unregistered_workflows_share_a_cache_key_only_in_tenant_scope(client: SyncClient) -> None:
    client.run(storing())
    assert [client.run(each).final_output["found"] for each in (reading(), reading(scope="tenant"))] == [
        False
    ] * 2
    client.run(storing(scope="tenant"))
    assert [client.run(each).final_output["value"] for each in (reading(), reading(scope="tenant"))] == [
        None,
        90_000,
    ]


def test_the_versions_of_a_workflow_share_its_cache_and_its_parent_does_not(client: SyncClient) -> None:
    client.register_workflow(storing(), workflow_id="payroll")
    parent = reading()
    parent["nodes"].insert(0, step("child", "sub_workflow", workflow_id="payroll"))
    parent["edges"] = [{"source": "child", "target": "product"}]
    assert client.run(parent).final_output["found"] is False
    client.register_workflow(reading(), workflow_id="payroll")
    assert client.run(workflow_id="payroll").final_output["value"] == 90_000


async def test_cache_keys_stay_shared_until_every_member_is_upgraded() -> None:
    async with v2(level=LEVEL_0_23) as it:
        await it.run(storing())
        assert codec.decode((await it.run(reading())).final_output)["found"] is True
        with pytest.raises((Conflict, Unavailable)):
            await it.start(reading(scope="workflow"))


def test_doctor_lists_the_stored_versions_in_use_that_would_be_refused(
    tenant: Tenant, client: SyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.register_workflow(limited(), workflow_id="payroll")
    client.register_workflow(limited(scope="tenant"), workflow_id="preview")
    monkeypatch.setattr(registry, "check_no_mistakes", lambda *_: None)  # Like an older release.
    for name in "abc":
        client.register_workflow(flow(step("a", "wait_signal", name=name), polcy={}), workflow_id="typo")
    running = client.start(workflow_id="typo@1")
    found = [(each.workflow_id, each.version, each.path) for each in client.releases.problems().versions]
    assert found == [("payroll", 1, "policy.concurrency.key"), ("typo", 1, "polcy"), ("typo", 3, "polcy")]
    monkeypatch.setenv("THAIYYAL_TENANT", tenant.name)
    findings = json.loads(tenant.node.cli("doctor", "--json").stdout)["findings"]
    assert [each["verdict"] for each in findings if each["check"] == "stored versions"] == ["unknown"] * 3
    client.cancel(running.id)
