"""Runs GraphQL jobs in the test process, with a function from request to response in place of the node."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from typing import Any
from urllib.parse import parse_qsl

from node.features.graphql.resolver.jobs import run_job
from node.features.graphql.resolver.messages import (
    CURSOR_OPERATION,
    GraphqlJob,
    JobDone,
    OperationBatch,
    OperationReply,
    OperationRequest,
    SubscriptionSpec,
)
from node.features.graphql.resolver.plan import DocumentCache
from tools.graphql_schema import openapi, schema

Node = Callable[[OperationRequest], Any]


@cache
def documents() -> DocumentCache:
    return DocumentCache(schema())


def problem(status: int, code: str) -> OperationReply:
    body = {"status": status, "code": code, "detail": f"it is {code}", "what_to_do": "Do something."}
    return OperationReply(status, json.dumps(body).encode())


def reply_of(answer: Any) -> OperationReply:
    return answer if isinstance(answer, OperationReply) else OperationReply(200, json.dumps(answer).encode())


def query_of(request: OperationRequest) -> dict[str, str]:
    return dict(parse_qsl(request.query))


@dataclass
class JobResult:
    """The outcome of a job. `asks` holds the requests that it sent to the node, one batch per level."""

    ending: Any = None
    asks: list[OperationBatch] = field(default_factory=list)

    @property
    def data(self) -> Any:
        return json.loads(self.ending.results[0].data or "null")

    @property
    def errors(self) -> list[dict[str, Any]]:
        return json.loads(self.ending.results[0].errors or "[]")

    @property
    def levels(self) -> list[list[str]]:
        return [[request.operation for request in ask.requests] for ask in self.asks]


def run(
    text: str,
    node: Node | None = None,
    variables: Any = None,
    clock: Callable[[], float] = lambda: 0.0,
    **job: Any,
) -> JobResult:
    given = GraphqlJob(text=text, variables=json.dumps(variables).encode(), request_id="r1", **job)
    talk, ran, replies = run_job(documents(), given, clock), JobResult(), None
    while not isinstance(ran.ending, JobDone | SubscriptionSpec):
        try:
            ran.asks.append(ask := talk.send(replies))
            replies = [reply_of((node or sample_response)(request)) for request in ask.requests]
        except StopIteration as end:
            ran.ending = end.value
    return ran


@cache
def _answers() -> dict[str, Any]:
    found = {
        CURSOR_OPERATION: {
            "type": "object",
            "properties": {"cursor": {"type": "string"}},
            "required": ["cursor"],
        }
    }
    for methods in openapi()["paths"].values():
        for entry in methods.values():
            content = entry["responses"][min(entry["responses"])].get("content", {})
            found[entry["operationId"]] = content.get("application/json", {}).get("schema", {})
    return found


def sample_response(request: OperationRequest, *, faults: float = 0.0) -> Any:
    """Return a deterministic sample response that matches the OpenAPI document.

    A request fails with probability `2 * faults`, and a nested value is null with probability `faults`.
    """
    rng = random.Random(repr((request.operation, request.path, request.query)))
    if rng.random() < 2 * faults:
        return problem(*rng.choice([(403, "forbidden"), (404, "not_found"), (503, "unavailable")]))
    answer = _sample(_answers()[request.operation], rng, faults, 0)
    if request.operation == "getExecution":
        answer["id"] = request.path[0]
    return answer


_READ_BY_LINKS = {
    *("id", "version", "status", "steps", "path", "workflow_id", "error", "message", "place", "pin", "name"),
    *(
        "executions",
        "events",
        "dead_letters",
        "workflows",
        "versions",
        "items",
        "packages",
        "records",
        "entries",
    ),
    *("lines", "step", "type", "detail", "tokens", "cursor"),
}
_LAST_PAGE = {"cursor", "next_cursor", "next_after", "next_before"}


def _sample(schema: dict[str, Any], rng: random.Random, faults: float, depth: int) -> Any:
    if "$ref" in schema:
        return _sample(
            openapi()["components"]["schemas"][schema["$ref"].rpartition("/")[2]], rng, faults, depth
        )
    if "properties" in schema:
        return {
            name: None
            if (name in _LAST_PAGE and each.get("type") != "string")
            or (depth and name not in _READ_BY_LINKS and rng.random() < faults)
            else _sample(each, rng, faults, depth + 1)
            for name, each in schema["properties"].items()
        }
    if "allOf" in schema:
        base, more = (_sample(each, rng, faults, depth) for each in schema["allOf"])
        return base | more
    if choices := schema.get("anyOf") or schema.get("oneOf"):
        return _sample(rng.choice(choices), rng, faults, depth)
    if "enum" in schema:
        return rng.choice(schema["enum"])
    kind = rng.choice(schema["type"]) if isinstance(schema.get("type"), list) else schema.get("type")
    count = range(rng.randrange(1, 4) if depth < 6 else 0)
    if kind == "array":
        return [_sample(schema.get("items") or {}, rng, faults, depth + 1) for _ in count]
    if kind == "object":
        return {
            f"k{at}": _sample(schema.get("additionalProperties", {}), rng, faults, depth + 1) for at in count
        }
    number = rng.randrange(1, 1000)
    return {"string": f"t{number}", "integer": number, "number": number / 4, "boolean": number % 2 == 0}.get(
        kind
    )
