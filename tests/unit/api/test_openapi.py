"""Checks that the OpenAPI document is valid, lists every route, and matches real responses."""

from __future__ import annotations

import json
from typing import Any

import jsonschema
import pytest

from node import errors
from node.api.responses.problems import CATALOGUE
from node.coordinator.compiler import language_compiler
from node.coordinator.operations import BreakerView
from node.errors import ThaiyyalError
from node.features.queues.queries import ForceBreakerState, ListBreakers
from tests.features.executions.lifecycle.test_api import get, post
from tests.support.nodes.api_server import HOLD, Served

NUMBER = {"nodes": [{"id": "a", "type": "number", "data": {"value": 5}}], "edges": []}


BREAKER = BreakerView(
    id="ab", tenant="t", step_type="http", destination="h:443", state="open", since=1.0, until=11.0, calls=20
)


async def document(served: Served) -> dict[str, Any]:
    return (await get(served, "/v1/openapi.json"))[1]


async def test_every_route_of_the_router_is_in_the_document_and_the_other_way_round(served: Served) -> None:
    described = {
        (method.upper(), path)
        for path, methods in (await document(served))["paths"].items()
        for method in methods
    }
    assert described == {(route.method, route.path) for route in served.api.router.routes}


async def test_every_reference_in_the_document_resolves(served: Served) -> None:
    whole = await document(served)

    def references(part: Any) -> list[str]:
        if isinstance(part, dict):
            own = [part["$ref"]] if isinstance(part.get("$ref"), str) else []
            return own + [found for value in part.values() for found in references(value)]
        return [found for value in part for found in references(value)] if isinstance(part, list) else []

    found = references(whole)
    assert found
    for reference in found:
        prefix, _, name = reference.rpartition("/")
        assert prefix == "#/components/schemas"
        assert name in whole["components"]["schemas"]


async def test_every_schema_of_the_document_is_a_valid_schema(served: Served) -> None:
    for schema in (await document(served))["components"]["schemas"].values():
        jsonschema.Draft202012Validator.check_schema(schema)


async def test_free_form_objects_allow_any_field_in_generated_types(served: Served) -> None:
    schemas = (await document(served))["components"]["schemas"]
    assert schemas["StartBody"]["properties"]["inputs"]["additionalProperties"] == {}
    assert "additionalProperties" not in schemas["Problem"]


async def test_optional_body_fields_stay_optional_in_generated_types(served: Served) -> None:
    """openapi-typescript makes a property with a `default` required."""
    schemas = (await document(served))["components"]["schemas"]
    assert schemas["StartBody"]["properties"]["priority"]["x-default"] == 5
    assert not [name for name, each in schemas.items() if '"default": ' in json.dumps(each)]


async def test_the_tags_of_the_operations_are_the_described_ones(served: Served) -> None:
    whole = await document(served)
    used = {tag for methods in whole["paths"].values() for each in methods.values() for tag in each["tags"]}
    assert used == {tag["name"] for tag in whole["tags"]}


async def test_operation_ids_are_unique_and_every_operation_has_a_summary(served: Served) -> None:
    operations = [
        operation for methods in (await document(served))["paths"].values() for operation in methods.values()
    ]
    assert len({operation["operationId"] for operation in operations}) == len(operations)
    assert all(operation["summary"] and operation["responses"] for operation in operations)


def check(whole: dict[str, Any], operation: dict[str, Any], status: int, kind: str, body: bytes) -> None:
    response = operation["responses"].get(str(status)) or operation["responses"]["default"]
    schema = response["content"][kind]["schema"]
    jsonschema.validate(json.loads(body), {**schema, "components": whole["components"]})


@pytest.mark.parametrize(
    ("method", "template", "path", "body"),
    [
        ("post", "/v1/executions", "/v1/executions", {"workflow": NUMBER}),
        ("post", "/v1/executions", "/v1/executions", {"workflow": []}),
        ("post", "/v1/executions", "/v1/executions", {"nodes": []}),
        ("post", "/v1/executions:batch", "/v1/executions:batch", {"executions": [{"workflow": NUMBER}, {}]}),
        ("get", "/v1/executions", "/v1/executions", None),
        ("get", "/v1/executions", "/v1/executions?limit=0", None),
        ("get", "/v1/executions/{id}", "/v1/executions/ID", None),
        ("get", "/v1/executions/{id}", "/v1/executions/ID?steps=1", None),
        ("get", "/v1/executions/{id}", "/v1/executions/none", None),
        ("get", "/v1/executions/{id}/history", "/v1/executions/ID/history", None),
        ("post", "/v1/executions/{id}/cancel", "/v1/executions/ID/cancel", {"reason": "x"}),
        ("get", "/v1/executions/{id}/why", "/v1/executions/ID/why", None),
        ("post", "/v1/executions/{id}/pause", "/v1/executions/ID/pause", {"reason": "x", "by": "me"}),
        ("post", "/v1/executions/{id}/resume", "/v1/executions/ID/resume", None),
        ("post", "/v1/executions/{id}/retry", "/v1/executions/ID/retry", {"by": "me"}),
        ("post", "/v1/executions/{id}/steps/{step}/skip", "/v1/executions/ID/steps/a/skip", {"value": [1]}),
        ("post", "/v1/executions/{id}/steps/{step}/skip", "/v1/executions/ID/steps/a/skip", None),
        (
            "post",
            "/v1/executions/{id}/fork",
            "/v1/executions/ID/fork",
            {"from_step": "a", "inputs": {"n": 1}},
        ),
        ("post", "/v1/executions/{id}/fork", "/v1/executions/ID/fork", {"inputs": 3}),
        ("post", "/v1/executions/{id}/fork", "/v1/executions/ID/fork", {"at": 2, "dry_run": True}),
        ("get", "/v1/executions/{id}/at/{seq}", "/v1/executions/ID/at/999", None),
        ("post", "/v1/executions/{id}/evaluate", "/v1/executions/ID/evaluate", {"expression": "1 +"}),
        ("get", "/v1/breakers", "/v1/breakers", None),
        ("get", "/v1/usage", "/v1/usage?by=day&since=2026-01-01", None),
        ("get", "/v1/usage", "/v1/usage?since=yesterday", None),
        ("post", "/v1/breakers/{breaker}/force", "/v1/breakers/ab/force", {"state": "closed"}),
        ("get", "/v1/autoscale", "/v1/autoscale?queue=gpu", None),
        ("get", "/v1/queues", "/v1/queues", None),
        ("get", "/v1/autoscale/work", "/v1/autoscale/work", None),
        ("get", "/v1/secrets", "/v1/secrets", None),
        ("get", "/v1/encryption", "/v1/encryption", None),
        ("get", "/v1/blockers", "/v1/blockers", None),
        ("put", "/v1/kv/{key}", "/v1/kv/k", {"value": [1]}),
        ("put", "/v1/drafts/{id}", "/v1/drafts/d", {"workflow": NUMBER}),
        ("get", "/v1/executions/{id}/logs", "/v1/executions/ID/logs", None),
        ("post", "/v1/queues/{queue}/pause", "/v1/queues/q/pause", {"reason": "x"}),
        ("post", "/v1/queues/{queue}/resume", "/v1/queues/q/resume", None),
        ("post", "/v1/executions/{id}/terminate", "/v1/executions/ID/terminate", {"key": "k"}),
        ("post", "/v1/workflows", "/v1/workflows", {"id": "w", "workflow": NUMBER}),
        ("get", "/v1/workflows", "/v1/workflows", None),
        ("get", "/v1/workflows/{id}", "/v1/workflows/w", None),
        ("get", "/v1/workflows/{id}/versions", "/v1/workflows/w/versions", None),
        ("post", "/v1/workflows:validate", "/v1/workflows:validate", {"workflow": NUMBER}),
        (
            "post",
            "/v1/workflows:rename-steps",
            "/v1/workflows:rename-steps",
            {"workflow": NUMBER, "steps": {"a": "b"}},
        ),
        ("get", "/v1/status", "/v1/status", None),
        ("get", "/v1/step-types", "/v1/step-types", None),
        ("get", "/v1/schema/workflow.json", "/v1/schema/workflow.json", None),
        ("get", "/healthz", "/healthz", None),
        ("get", "/readyz", "/readyz", None),
        ("get", "/health", "/health", None),
        ("post", "/api/v1/workflow/execute", "/api/v1/workflow/execute", NUMBER),
        ("post", "/api/v1/workflow/execute", "/api/v1/workflow/execute", []),
        ("get", "/api/v1/workflow/load/{id}", "/api/v1/workflow/load/none", None),
        ("get", "/api/v1/workflow/list", "/api/v1/workflow/list", None),
    ],
)
async def test_real_responses_match_their_schemas(
    served: Served, method: str, template: str, path: str, body: Any
) -> None:
    await post(served, "/v1/workflows", {"id": "w", "workflow": NUMBER})
    start = {"workflow": HOLD} if path.endswith("/why") else {"workflow": NUMBER, "wait_s": 60}
    _, started = await post(served, "/v1/executions", start)
    served.engine.responses = dict.fromkeys((ListBreakers, ForceBreakerState), lambda _: [BREAKER])
    whole = await document(served)
    async with served.http.request(method, path.replace("ID", started["id"]), json=body) as response:
        content = await response.read()
    if path == "/v1/queues/q/pause":  # Queues belong to the whole cluster.
        await post(served, "/v1/queues/q/resume", None)
    check(whole, whole["paths"][template][method], response.status, response.content_type, content)


async def test_the_server_and_the_request_schema_accept_the_same_bodies(
    served: Served,
) -> None:
    whole = await document(served)
    schema = {"$ref": "#/components/schemas/StartBody", "components": whole["components"]}
    validator = jsonschema.Draft202012Validator(schema)
    bodies: list[tuple[Any, bool]] = [
        ({"workflow": NUMBER}, True),
        ({"workflow": NUMBER, "priority": 9, "tags": {"a": "b"}, "inputs": {"x": 1}, "wait_s": 60}, True),
        ({"workflow": NUMBER, "priority": 10}, False),
        ({"workflow": NUMBER, "wait_s": 301}, False),
        ({"workflow": NUMBER, "surprise": 1}, False),
        ({"workflow": NUMBER, "tags": {"a": 1}}, False),
        ({}, False),
        ({"workflow_id": "a b"}, False),
    ]
    for body, good in bodies:
        assert validator.is_valid(body) is good, body
        status, _ = await post(served, "/v1/executions", body)
        assert (status < 400) is good, body


def test_every_error_code_of_the_node_is_in_the_catalogue() -> None:
    kinds = [
        kind for kind in vars(errors).values() if isinstance(kind, type) and issubclass(kind, ThaiyyalError)
    ]
    assert len(kinds) > 8
    assert {kind.code for kind in kinds} <= set(CATALOGUE)


@pytest.mark.parametrize(
    "payload",
    [
        b"nope",
        b'{"nodes": [{"id": "a", "type": "number", "data": {"value": "x"}}]}',
        b'{"nodes": [{"id": "a", "type": "number"}], "edges": [{"source": "a", "target": "b"}]}',
        b'{"language": 2, "nodes": [{"id": "a", "type": "nope"}]}',
        b'{"language": 3}',
        b'{"inputs": {"a": {"type": "nope"}}}',
        b'{"nodes": [' + b'{"id": "a"},' * 10_000 + b'{"id": "a"}]}',
    ],
)
def test_every_compiler_error_code_is_in_the_catalogue(payload: bytes) -> None:
    with pytest.raises(ThaiyyalError) as caught:
        language_compiler()(payload)
    assert getattr(caught.value, "detail_code", caught.value.code) in CATALOGUE


async def test_the_workflow_schema_is_served_as_json_schema(served: Served) -> None:
    async with served.http.get("/v1/schema/workflow.json") as response:
        assert response.content_type == "application/schema+json"
        schema = json.loads(await response.read())
    jsonschema.Draft202012Validator.check_schema(schema)
    jsonschema.validate(NUMBER, schema)
