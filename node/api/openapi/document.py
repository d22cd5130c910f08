"""Builds the OpenAPI document from the routes."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec import json as msgspec_json

from node.api.openapi.schema import TEXT, TIME, Json, object_of, ref
from node.api.openapi.type_schemas import SchemaBuilder
from node.api.requests.privacy_headers import PRIVACY_HEADERS
from node.api.responses.problems import CATALOGUE, PROBLEM_TYPE
from node.api.router import Route
from node.authorization.permissions import Permission

_SCHEMAS: Final[dict[str, Json]] = {
    "Problem": object_of(
        {
            "type": TEXT,
            "title": TEXT,
            "status": {"type": "integer"},
            "code": {
                "enum": list(CATALOGUE),
                "description": "A stable error code. Match on this field, because the texts may change.",
            },
            "detail": TEXT,
            "what_to_do": {
                "type": "string",
                "description": "Advice on how to fix the error. Empty if `detail` already gives it.",
            },
            "problems": {"type": "array", "items": ref("ProblemItem")},
            "limit": {
                "type": "string",
                "description": "For an overload, the name of the limit that was reached.",
            },
            "retry_after_s": {"type": "number"},
            "leader_id": TEXT,
            "elsewhere": {
                **object_of({"region": TEXT, "addresses": {"type": "array", "items": TEXT}}),
                "description": "If this region is cut off or must not have the tenant's data, a region to use.",
            },
            "last_event": {
                "type": "integer",
                "description": "The last event that can be shown, or 0 if there is none.",
            },
            "exact_until": {
                "type": ["integer", "null"],
                "description": "The first event at which the replay differs from the history.",
            },
            "position": {
                "type": ["integer", "null"],
                "description": "The zero-based position of the error in an expression.",
            },
            "request_id": TEXT,
        },
        optional=(
            "problems",
            "limit",
            "retry_after_s",
            "leader_id",
            "elsewhere",
            "last_event",
            "exact_until",
            "position",
            "request_id",
        ),
    ),
    "ProblemItem": object_of(
        {
            "path": {"type": "string", "description": "The location of the problem."},
            "message": TEXT,
            "code": TEXT,
            "line": {
                "type": ["integer", "null"],
                "description": "The line in a YAML document. `line` and `column` start at 1.",
            },
            "column": {"type": ["integer", "null"]},
            "position": {
                "type": "integer",
                "description": "The zero-based offset, in code points, in the string at `path`.",
            },
            "advice": {"type": "string", "description": "Advice on how to fix the problem."},
        },
        optional=("line", "column", "position", "advice"),
    ),
}


_LEADING_TAGS: Final = (
    "executions",
    "dead-letter queue",
    "key-value store",
    "workflows",
    "cluster",
    "access control",
    "node",
    "original API",
)
"""The tags that come first, in reading order. The others follow alphabetically."""


_CLASSIFIED_DATA_TAGS: Final = (
    "executions",
    "dead-letter queue",
    "key-value store",
    "approvals and change requests",
    "large values",
    "test runs",
    "original API",
    "data subject requests",
    "triggers",
)
"""The tags whose responses may contain classified values."""


def build_openapi_document(
    routes: Sequence[Route], schemas: Mapping[str, Json], tags: Mapping[str, str], *, version: str
) -> Json:
    """Build the document for these routes. `tags` maps each tag name to its description."""
    paths: Json = {}
    types = SchemaBuilder()
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _operation(route, types)
    if twice := types.named.keys() & {*_SCHEMAS, *schemas}:
        raise ValueError(f"both a type and `SCHEMAS` define the schemas {sorted(twice)}")
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Thaiyyal Node",
            "version": version,
            "description": "Runs Thaiyyal workflows durably. Errors are application/problem+json with a stable `code`.",
            "license": {"name": "MIT", "identifier": "MIT"},
        },
        "tags": [
            {"name": tag, "description": tags[tag]}
            for tag in [*filter(tags.get, _LEADING_TAGS), *sorted(tags.keys() - set(_LEADING_TAGS))]
        ],
        "paths": _with_open_objects(paths),
        "components": {
            "schemas": _with_open_objects(_with_bodies({**_SCHEMAS, **schemas, **types.named}, routes)),
            "securitySchemes": {
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "Create a token with `thaiyyal-node access tokens create NAME`, or run "
                    "`thaiyyal-node access header` on the node's machine.",
                }
            },
        },
    }


def _with_open_objects(part: Any) -> Any:
    """Add `additionalProperties` to each free-form object. Without it, a generated TypeScript type allows no field."""
    if isinstance(part, list):
        return list(map(_with_open_objects, part))
    if not isinstance(part, dict):
        return part
    found = {key: _with_open_objects(each) for key, each in part.items()}
    kinds = found.get("type")
    is_object = kinds == "object" or (isinstance(kinds, list) and "object" in kinds)
    return {"additionalProperties": {}} | found if is_object and "properties" not in found else found


def _operation(route: Route, types: SchemaBuilder) -> Json:
    entry: Json = {
        "operationId": route.name,
        "summary": route.summary,
        "tags": [route.tag],
        "x-permission": str(route.permission),
        "security": [] if route.permission is Permission.OPEN else [{"token": []}],
    }
    parameters = [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string", "minLength": 1}}
        for name in re.findall(r"\{(\w+)\}", route.path)
    ]
    headers = (
        PRIVACY_HEADERS
        if route.tag in _CLASSIFIED_DATA_TAGS and route.permission is not Permission.OPEN
        else ()
    )
    if parameters or route.parameters or headers:
        entry["parameters"] = [*parameters, *route.parameters, *headers]
    if route.body is not None:
        entry["requestBody"] = {
            "required": not route.body_optional,
            "content": {"application/json": {"schema": ref(route.body.__name__)}},
        }
        if route.text_body:
            entry["requestBody"]["content"][route.text_body] = {"schema": TEXT}
    if route.any_body:
        entry["requestBody"] = {"required": True, "content": {"application/json": {"schema": {}}}}
    responses: Json = {}
    for status, declared in route.responses.items():
        responses[str(status)] = _response(status, declared, route.content, types)
    can_wait = route.method != "GET" and route.permission is not Permission.OPEN and not route.is_secret
    if can_wait and not route.is_envelope and 202 not in route.responses:
        responses["202"] = _CHANGE_REQUEST_RESPONSE
    for status in route.problems:
        responses[str(status)] = _problem_response(status)
    responses["default"] = route.default_response or _problem_response(None)
    entry["responses"] = dict(sorted(responses.items()))
    return entry


_CHANGE_REQUEST_RESPONSE: Final = {
    "description": "An access rule requires approval first. `Location` is the URL of the change request.",
    "content": {
        "application/json": {
            "schema": object_of(
                {
                    "waits_for": {"type": "array", "items": TEXT},
                    "request": TEXT,
                    "thing": TEXT,
                    "until": TIME,
                    "send_again": {
                        "type": "boolean",
                        "description": "Whether the request must be sent again after it is approved.",
                    },
                }
            )
        }
    },
}


def _response(status: int, declared: Any, content: str, types: SchemaBuilder) -> Json:
    words = {200: "OK", 201: "Created", 202: "Accepted, but not finished yet", 204: "No content"}
    entry: Json = {"description": words.get(status, "The request failed; the body gives the reason")}
    if declared is not None:
        schema = ref(declared) if isinstance(declared, str) else types.response(declared)
        kinds = content.split(", ") if status < 400 else ["application/json"]
        entry["content"] = {
            kind: {"schema": schema if declared and kind == "application/json" else {}} for kind in kinds
        }
    return entry


def _problem_response(status: int | None) -> Json:
    titles = [f"`{code}`" for code, kind in CATALOGUE.items() if kind.status == status]
    return {
        "description": ", ".join(titles) or "Any other problem",
        "content": {PROBLEM_TYPE: {"schema": ref("Problem")}},
    }


def _with_bodies(schemas: dict[str, Json], routes: Sequence[Route]) -> dict[str, Json]:
    """Add the request body schemas, which are generated from the structs that decode the bodies.

    They therefore always match what is accepted. An entry in `schemas` with the same name is merged in.
    """
    kinds = dict.fromkeys(route.body for route in routes if route.body is not None)
    _, bodies = msgspec_json.schema_components(kinds, ref_template="#/components/schemas/{name}")
    for name, body in bodies.items():
        more = schemas.get(name, {})
        properties = {**body["properties"], **more.get("properties", {})}
        properties = {key: _without_default(each) for key, each in properties.items()}
        schemas[name] = {**body, **more, "properties": properties}
    return schemas


def _without_default(field: Json) -> Json:
    """Rename the `default` of a body field to `x-default`. TypeScript generators make a field with one required."""
    return {"x-default" if key == "default" else key: each for key, each in field.items()}
