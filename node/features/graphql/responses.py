"""Encodes GraphQL responses."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgspec

from node.api.responses.problems import problem_object
from node.errors import ThaiyyalError
from node.features.graphql.resolver.messages import GraphqlResult

_PROBLEM_FIELDS: Final = ("code", "what_to_do", "limit", "retry_after_s", "problems")


class SubscriptionMessage(NamedTuple):
    """One message of a subscription. Pass `cursor` as `after` to resume after it; "" means that there is none."""

    body: bytes
    cursor: str = ""


class GraphqlRejection(Exception):
    """A request is rejected before it runs, and the client receives the error as a GraphQL response."""

    def __init__(self, problem: Mapping[str, Any], request_id: str) -> None:
        """`problem` is a problem object of the HTTP API."""
        super().__init__()
        extensions = {name: problem[name] for name in _PROBLEM_FIELDS if name in problem} | {
            "request_id": request_id
        }
        errors = msgspec.json.encode([{"message": problem["detail"], "extensions": extensions}])
        self.result = GraphqlResult(errors=errors, refusal=problem["code"])


def rejection_for(error: ThaiyyalError, request_id: str) -> GraphqlRejection:
    """Wrap one of the node's errors as a GraphQL rejection."""
    return GraphqlRejection(problem_object(error), request_id)


def encode_response(result: GraphqlResult, cursor: str = "") -> bytes:
    """Return the response as JSON on a single line."""
    parts = [b'"data":%b' % result.data] if result.data else []
    if result.errors:
        parts.append(b'"errors":%b' % result.errors)
    if result.cost is not None:
        cursor_field = b',"cursor":"%b"' % cursor.encode() if cursor else b""
        truncated = b',"truncated":%b' % msgspec.json.encode(result.truncated) if result.truncated else b""
        parts.append(b'"extensions":{"cost":%d%b%b}' % (result.cost, cursor_field, truncated))
    return b"{%b}" % b",".join(parts)
