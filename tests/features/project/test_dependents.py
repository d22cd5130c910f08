"""The API refuses to delete a resource that is in use, and names its dependents."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any
from urllib.error import HTTPError

import pytest

from node.coordinator.state.resources.workflows import StoredVersion, StoredWorkflow
from node.features.access.egress_log.state import EgressLogRows, EgressObservation
from node.identity.master_keys import new_key_text
from tests.features.project.test_apply import as_author
from tests.features.project.test_owners import ONE, calls
from tests.features.triggers.test_webhooks import send
from tests.support.nodes.embedded_node import EmbeddedNode, Tenant, embedded_node
from thaiyyal.client import ApiError

DAILY = {"every": "1d"}
WAITS = {"language": 2, "nodes": [{"id": "a", "type": "approval", "data": {"title": "Pay?"}}]}


@pytest.fixture(scope="module")
def node_with_key(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    folder = tmp_path_factory.mktemp("dependents")
    (folder / "key").write_text(new_key_text(os.urandom(32)))
    (folder / "key").chmod(0o600)
    with embedded_node(folder / "data", "--master-key-file", str(folder / "key")) as node:
        yield node


@pytest.fixture
def tenant(node_with_key: EmbeddedNode) -> Tenant:
    return node_with_key.new_tenant()


def register(tenant: Tenant, id: str, workflow: Any = ONE) -> None:
    tenant.request("POST", "/v1/workflows", {"id": id, "workflow": workflow})


def fetches(**data: Any) -> dict[str, Any]:
    step = {"id": "a", "type": "http", "data": {"url": "https://api.example.com/", **data}}
    return {"language": 2, "nodes": [step]}


def refusal(tenant: Tenant, method: str, path: str, body: Any = None, status: int = 409) -> str:
    with pytest.raises(HTTPError) as raised:
        tenant.request(method, path, body)
    assert raised.value.code == status
    return str(json.load(raised.value).get("detail"))


def dependents(tenant: Tenant, path: str) -> str:
    """Try to delete a resource, and return the dependents that the refusal names."""
    return refusal(tenant, "DELETE", path).partition("dependents: ")[2].partition(". ")[0]


def test_a_workflow_is_used_by_triggers_callers_failure_handlers_and_executions(tenant: Tenant) -> None:
    register(tenant, "w", WAITS)
    register(tenant, "parent", calls("w"))
    register(tenant, "fails", ONE | {"policy": {"on_failure": "w"}})
    register(tenant, "earlier", calls("w"))
    register(tenant, "earlier")  # Its old version can no longer start.
    tenant.request("PUT", "/v1/schedules/s", {"workflow": "w", "when": DAILY})
    tenant.request("PUT", "/v1/webhooks/h", {"workflow": "w"})
    id = tenant.request("POST", "/v1/executions", {"workflow_id": "w"})["id"]
    expected = f"schedule s, webhook h, workflow fails, workflow parent, execution {id}"
    assert dependents(tenant, "/v1/workflows/w") == expected
    refusal(tenant, "DELETE", "/api/v1/workflow/delete/w")
    assert tenant.cli("workflows", "delete", "w", "--yes").returncode == 4
    assert tenant.cli("workflows", "delete", "w", "--yes", "--force").returncode == 0


def test_a_workflow_that_calls_itself_can_be_deleted(tenant: Tenant) -> None:
    register(tenant, "w", calls("w"))
    tenant.request("DELETE", "/v1/workflows/w")


def test_the_triggers_of_a_deleted_workflow_do_not_start_a_new_one_with_its_id(tenant: Tenant) -> None:
    register(tenant, "w")
    tenant.request("PUT", "/v1/webhooks/h", {"workflow": "w"})
    tenant.request("DELETE", "/v1/workflows/w?force=true")
    assert "webhook h" in refusal(tenant, "POST", "/v1/workflows", {"id": "w", "workflow": ONE})
    tenant.request("POST", "/v1/schedules/h/pause", {})
    register(tenant, "w")


def test_a_secret_in_use_is_deleted_only_with_force(tenant: Tenant) -> None:
    with tenant.client() as client:
        for name in ("KEY", "KEY_2"):
            client.set_secret(name, "hush-hush-hush")
        register(tenant, "reads", fetches(headers={"x-key": "{{ secrets.KEY }}"}))
        register(tenant, "other", fetches(headers={"x-key": "{{ secrets.KEY_2 }}", "x": "KEY"}))
        client.connections.set(
            "api", {"base_url": "https://a.example.com", "token": "{{ secrets.KEY }}"}, type="http"
        )
        tenant.request("PUT", "/v1/webhooks/h", {"workflow": "other", "signature": "github", "secret": "KEY"})
        assert dependents(tenant, "/v1/secrets/KEY") == "connection api, webhook h, workflow reads"
        assert tenant.cli("secrets", "delete", "KEY", "--force").returncode == 0
        assert [each["name"] for each in client.secrets()] == ["KEY_2"]
        refusal(tenant, "DELETE", "/v1/secrets/KEY", status=404)


def test_an_old_version_counts_while_a_trigger_pins_it(tenant: Tenant) -> None:
    with tenant.client() as client:
        client.connections.set("api", {"base_url": "https://a.example.com"}, type="http")
    register(tenant, "w", fetches(client="api", url="/a"))
    register(tenant, "w")
    tenant.request("PUT", "/v1/schedules/s", {"workflow": "w", "version": 1, "when": DAILY})
    assert dependents(tenant, "/v1/connections/api") == "workflow w"
    tenant.request("DELETE", "/v1/schedules/s")
    tenant.request("DELETE", "/v1/connections/api")


def test_the_refusal_is_bounded_and_only_counts_hidden_dependents(tenant: Tenant) -> None:
    for id in ("w", "merger", *(f"p{number:02}" for number in range(11))):
        register(tenant, id, ONE if id == "w" else calls("w"))
    tenant.request("PUT", "/v1/schedules/merger-day", {"workflow": "merger", "when": DAILY, "tell": "w"})
    with tenant.client() as client:
        client.access.put_rules(
            'forbid (principal, action, resource == Workflow::"merger") unless { principal in Role::"admin" };'
        )
    named = ", ".join(f"workflow p{number:02}" for number in range(10))
    assert dependents(as_author(tenant), "/v1/workflows/w") == f"{named} and 3 more"


def test_force_does_not_delete_a_schedule_that_another_waits_for(tenant: Tenant) -> None:
    register(tenant, "w")
    tenant.request("PUT", "/v1/schedules/first", {"workflow": "w", "when": DAILY})
    tenant.request("PUT", "/v1/schedules/second", {"workflow": "w", "when": DAILY, "after": ["first"]})
    assert dependents(tenant, "/v1/schedules/first?force=true") == "schedule second"


@pytest.mark.parametrize("collection", ["webhooks", "schedules"])
@pytest.mark.parametrize("is_paused", [True, False])
def test_a_webhook_with_queued_deliveries_is_deleted_only_with_force(
    tenant: Tenant, collection: str, is_paused: bool
) -> None:
    register(tenant, "w", WAITS)
    webhook = tenant.request("PUT", "/v1/webhooks/h", {"workflow": "w", "concurrency": {"max": 1}})
    url = tenant.address + webhook["url"]
    assert send(url, b"{}", {}).status == 202  # It runs, and takes the only slot.
    if is_paused:
        tenant.request("POST", "/v1/schedules/h/pause", {})
    id = send(url, b"{}", {}).json()["execution_id"]
    assert dependents(tenant, f"/v1/{collection}/h") == f"queued execution {id}"
    assert tenant.request("GET", f"/v1/executions/{id}")["status"] != "cancelled"
    assert tenant.cli(collection, "delete", "h", "--force").returncode == 0
    assert tenant.request("GET", f"/v1/executions/{id}")["status"] == "cancelled"


def test_an_audit_stream_uses_its_secret(node_with_key: EmbeddedNode) -> None:
    # Only the cluster's admin may send a stream to loopback.
    with node_with_key.client() as client:
        client.set_secret("AUDIT_SIEM", "Bearer hush-hush")
        node_with_key.request(
            "PUT",
            "/v1/audit/streams/siem",
            {"to": f"{node_with_key.address}/siem", "header_secret": "AUDIT_SIEM"},
        )
        with pytest.raises(ApiError, match="audit stream siem"):
            client.delete_secret("AUDIT_SIEM")
        client.audit.streams.delete("siem")
        client.delete_secret("AUDIT_SIEM")


def test_a_secret_that_code_has_read_is_in_use_until_the_workflow_changes() -> None:
    rows, workflow = EgressLogRows(), StoredWorkflow([StoredVersion(1, b"", "", "", 10.0)])
    state: Any = SimpleNamespace(workflows={"shop/pay": workflow})
    rows.record(
        EgressObservation("shop", "pay", "a", "secret", False, "BANK", "BANK", (), "", 0.0, 1, "x"), 20.0
    )
    assert [(each.target, each.title) for each in rows.references(state, "shop", "secret", None)] == [
        ("BANK", "workflow pay")
    ]
    workflow.versions.append(StoredVersion(2, b"", "", "", 30.0))
    assert list(rows.references(state, "shop", "secret", None)) == []
