"""Webhooks, events and messages fill the declared inputs of their workflow."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest

from node.errors import RequestInvalid
from node.features.triggers.definition import definition_of
from node.features.triggers.input_mapping import DeclaredInputs
from node.features.triggers.message_triggers.start_requests import MessageStartBuilder
from node.features.triggers.rows import RunClaim
from node.language import codec
from tests.features.triggers.test_webhooks import send
from tests.support.nodes.embedded_node import Tenant
from tests.support.rigs.classified_data import flow, step

JSON, FORM = ({"Content-Type": f"application/{kind}"} for kind in ("json", "x-www-form-urlencoded"))
INPUTS = {"total": {"type": "number", "default": 0}, "dry_run": {"default": False}}
DEFAULTS = {"total": 0, "dry_run": False}
REQUIRED = {"id": {"type": "string", "required": True}}


def register(tenant: Tenant, **inputs: Any) -> None:
    echo = flow(step("echo", "expression", expression="inputs"), inputs=INPUTS | inputs)
    tenant.request("POST", "/v1/workflows", {"id": "order", "workflow": echo, "check_callers": False})


def webhook(tenant: Tenant, **fields: Any) -> str:
    return tenant.address + tenant.request("PUT", "/v1/webhooks/paid", {"workflow": "order", **fields})["url"]


def inputs_of(tenant: Tenant, execution_id: str) -> dict[str, Any]:
    with tenant.client() as client:
        return client.wait(execution_id).final_output


def deliver(tenant: Tenant, url: str, body: Any, headers: dict[str, str] = JSON, method: str = "POST") -> Any:
    """Return the inputs other than `request`, or the paths of the problems of a rejected delivery."""
    reply = send(url, body if isinstance(body, bytes) else json.dumps(body).encode(), headers, method)
    if reply.status == 422:
        return [each["path"] for each in reply.json()["problems"]]
    inputs = inputs_of(tenant, reply.json()["execution_id"])
    assert inputs.pop("request")["method"] == method
    return inputs


def test_the_body_fills_the_inputs_that_the_workflow_declares_now(tenant: Tenant) -> None:
    register(tenant)
    url = webhook(tenant)
    assert deliver(tenant, url, {"total": 150, "id": "A", "request": 1}) == DEFAULTS | {"total": 150}
    assert deliver(tenant, url, b"ping") == DEFAULTS
    assert deliver(tenant, url, {"total": "150"}) == ["inputs.total"]
    assert deliver(tenant, url, b'{"total": 150') == ["inputs.total"]
    assert deliver(tenant, url, {"dryRun": True}) == ["inputs.dry_run"]
    assert deliver(tenant, url, {"totals": [1], "dry_runs": 2}) == DEFAULTS
    register(tenant, **REQUIRED)
    assert deliver(tenant, url, {"id": "A"}) == DEFAULTS | {"id": "A"}
    assert deliver(tenant, url, {}) == ["inputs.id"]


def test_a_body_without_fields_is_rejected_unless_the_workflow_reads_the_request(tenant: Tenant) -> None:
    def statuses(expression: str, inputs: Any = INPUTS) -> list[int]:
        workflow = flow(step("read", "expression", expression=expression), inputs=inputs)
        tenant.request("POST", "/v1/workflows", {"id": "order", "workflow": workflow})
        url = webhook(tenant)
        return [send(url, body, JSON).status for body in (b'[{"total": 150}]', b"150", b"[]", b"")]

    assert statuses("inputs.total") == [422, 422, 202, 202]
    assert statuses("[inputs.total, inputs.request.body]") == statuses("1", {}) == [202] * 4


def test_the_text_of_a_form_or_query_gets_the_declared_type(tenant: Tenant) -> None:
    register(tenant, zip={"type": "string"}, sizes={"type": "array"})
    url = webhook(tenant, methods=["GET", "POST"])
    filled = {"total": 12.5, "dry_run": True, "zip": "01067", "sizes": ["M"]}
    assert deliver(tenant, url, b"total=12.50&dry_run=on&zip=01067&sizes=M", FORM) == filled
    assert deliver(tenant, url, b"total=&dry_run=false", FORM) == DEFAULTS
    assert deliver(tenant, f"{url}?total=7", b"", {}, "GET") == DEFAULTS | {"total": 7}
    for text in (
        "total=12,50",
        "total=01067",
        "total=NaN",
        "total=1e999",
        "total=1&total=2",
        "dry_run=maybe",
    ):
        assert deliver(tenant, url, text.encode(), FORM) == [f"inputs.{text.partition('=')[0]}"]


@pytest.mark.parametrize(
    ("mapping", "expected"),
    [
        ({"dry_run": False, "at": "{{ schedule.name }}"}, {"total": 150, "at": "paid"}),
        ({"total": "{{ request.body.total * 2 }}"}, {"total": 300}),
        ({}, {}),
    ],
)
def test_fixed_inputs_win_and_a_mapping_decides_alone(tenant: Tenant, mapping: Any, expected: Any) -> None:
    register(tenant)
    url = webhook(tenant, inputs=mapping)
    assert deliver(tenant, url, {"total": 150, "dry_run": True}) == DEFAULTS | expected


def test_an_input_named_request_is_an_ordinary_one_unless_it_can_hold_the_request(tenant: Tenant) -> None:
    register(tenant, request={"type": "string", "required": True})
    reply = send(webhook(tenant), b'{"request": "a refund"}', JSON).json()
    assert inputs_of(tenant, reply["execution_id"])["request"] == "a refund"


def test_stored_deliveries_are_filled_too(tenant: Tenant) -> None:
    register(tenant)
    url = webhook(tenant)
    tenant.request("POST", "/v1/schedules/paid/pause", {})
    reply = send(url, b"total=150", FORM).json()
    tenant.request("POST", "/v1/schedules/paid/resume", {})
    path = f"/v1/webhooks/paid/deliveries/{reply['delivery']}"
    assert tenant.request("GET", path)["inputs"]["total"] == 150
    for id in (reply["execution_id"], tenant.request("POST", f"{path}/resend", {})["id"]):
        assert inputs_of(tenant, id)["total"] == 150


@pytest.mark.parametrize(
    ("mapping", "path"),
    [
        ({"total": "{{ request.body.total }}"}, "inputs.id"),
        ({}, "inputs.id"),
        ({"id": "{{ request.body.id }}", "totl": "{{ request.body.total }}"}, "inputs.total"),
        ({"dryrun": True}, "inputs.dry_run"),
        ({"total": "many"}, "inputs.total"),
        ({"id": "{{ request.id ?? 'none' }}"}, "inputs"),
    ],
)
def test_a_webhook_that_can_never_start_its_workflow_is_refused(
    tenant: Tenant, mapping: Any, path: str
) -> None:
    register(tenant, **REQUIRED)
    with pytest.raises(HTTPError) as refusal:
        webhook(tenant, inputs=mapping)
    assert [each["path"] for each in json.load(refusal.value)["problems"]] == [path]
    assert tenant.request("GET", "/v1/webhooks")["items"] == []


def test_a_path_without_braces_is_refused(tenant: Tenant) -> None:
    register(tenant)
    for value in ("request.body.id", "request.headers['x-id']", {"at": ["schedule.time"]}):
        with pytest.raises(HTTPError) as refusal:
            webhook(tenant, inputs={"origin": value})
        assert [each["path"] for each in json.load(refusal.value)["problems"]] == ["inputs.origin"]
    texts = ["request.created", "schedule.csv", "request.body is empty"]
    assert deliver(tenant, webhook(tenant, inputs={"origin": texts}), {})["origin"] == texts


def test_apply_refuses_a_workflow_that_its_webhook_could_no_longer_start(
    tenant: Tenant, tmp_path: Path
) -> None:
    def apply(**inputs: Any) -> Any:
        echo = flow(step("echo", "expression", expression="inputs"), inputs=INPUTS | inputs)
        (tmp_path / "workflows/order.json").write_text(json.dumps(echo))
        return tenant.cli("apply", str(tmp_path))

    for folder in ("workflows", "webhooks"):
        (tmp_path / folder).mkdir()
    (tmp_path / "thaiyyal.toml").write_text("")
    mapped = {"workflow": "order", "inputs": {"total": "{{ request.body.sum }}"}}
    (tmp_path / "webhooks/paid.json").write_text(json.dumps(mapped))
    assert (done := apply()).returncode == 0, done.stderr
    refused = apply(**REQUIRED)
    assert (refused.returncode != 0, "paid.json" in refused.stderr + refused.stdout) == (True, True)
    assert tenant.request("GET", "/v1/workflows/order")["version"] == 1


def test_the_data_of_an_event_fills_the_inputs(tenant: Tenant) -> None:
    register(tenant)
    schedule = {"workflow": "order", "when": {"event": "paid"}, "inputs": {"dry_run": False}}
    tenant.request("PUT", "/v1/schedules/on-paid", schedule)
    headers = (
        tenant.headers | JSON | {"ce-specversion": "1.0", "ce-source": "/", "ce-type": "paid", "ce-id": "1"}
    )
    assert send(f"{tenant.address}/v1/events", b'{"total": 150, "dry_run": true}', headers).status == 202
    [execution] = tenant.request("GET", "/v1/executions")["executions"]
    assert inputs_of(tenant, execution["id"]) == DEFAULTS | {"total": 150}


def test_a_message_fills_the_inputs_from_its_fields_or_its_payload() -> None:
    def request(inputs: Any, message: Any) -> Any:
        definition = definition_of(b'{"workflow": "order", "when": {"kafka.messages": {}}}')
        declared = DeclaredInputs({"total": "number", "dry_run": "boolean"}, ("payment",))
        builder = MessageStartBuilder(("default", "s"), definition, inputs and codec.encode(inputs), declared)
        return builder.request("", message, RunClaim(None, None))

    message = {"topic": "orders", "value": {"total": 150, "dry_run": True}}
    whole = request(None, message)
    assert codec.decode(whole.inputs) == message | message["value"]
    assert whole.extra_classification.inputs == {"value": ("payment",)}
    for each in (message, message["value"]):
        assert codec.decode(request({"dry_run": False}, each).inputs) == {"total": 150, "dry_run": False}
    with pytest.raises(RequestInvalid):
        request(None, {"value": {"dryRun": True}})


def test_an_imported_workflow_works_with_its_own_webhook_and_with_a_default_one(
    tenant: Tenant, tmp_path: Path
) -> None:
    source = tmp_path / "n8n.json"
    hook = {"name": "Hook", "type": "n8n-nodes-base.webhook", "parameters": {"responseMode": "lastNode"}}
    source.write_text(
        json.dumps({"name": "Take orders", "nodes": [hook | {"typeVersion": 2}], "connections": {}})
    )
    tenant.cli("workflows", "import", str(source), "--output", str(tmp_path))
    assert tenant.cli("workflows", "register", str(tmp_path / "take-orders.json")).returncode == 0
    own = tenant.cli("schedules", "set", "own", str(tmp_path / "take-orders.schedule.json")).stdout.strip()
    for url in (own, webhook(tenant, workflow="take-orders", wait_for_result=True)):
        item = send(f"{url}?shop=north", b'{"total": 150}', JSON).json()
        assert (item["body"], item["query"]) == ({"total": 150}, {"shop": "north"})


@pytest.mark.parametrize("inputs", [[None], "text", 5])
def test_inputs_that_are_not_an_object_are_refused(tenant: Tenant, inputs: Any) -> None:
    register(tenant)
    with pytest.raises(HTTPError) as refused:
        webhook(tenant, inputs=inputs)
    with refused.value as response:
        assert (response.code, "expected an object" in response.read().decode()) == (400, True)


def test_null_inputs_are_the_same_as_none(tenant: Tenant) -> None:
    register(tenant)
    assert deliver(tenant, webhook(tenant, inputs=None), {"total": 1}) == DEFAULTS | {"total": 1}
