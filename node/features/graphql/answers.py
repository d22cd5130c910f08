"""Answers of GraphQL as they are sent."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgspec

from node.api.problems import problem_object
from node.errors import ThaiyyalError
from node.graphql.messages import Result

_OF_PROBLEMS: Final = ("code", "what_to_do", "limit", "retry_after_s", "problems")


class Message(NamedTuple):
    """Of a subscription. `cursor`: what goes on behind it, as `after`; "": nothing does."""

    body: bytes
    cursor: str = ""


class Refusal(Exception):
    """Nothing runs, and the client is told so by an answer of GraphQL."""

    def __init__(self, problem: Mapping[str, Any], request_id: str) -> None:
        """`problem`: as the HTTP API has it."""
        super().__init__()
        extensions = {name: problem[name] for name in _OF_PROBLEMS if name in problem} | {
            "request_id": request_id
        }
        errors = msgspec.json.encode([{"message": problem["detail"], "extensions": extensions}])
        self.result = Result(errors=errors, refusal=problem["code"])


def refusal(error: ThaiyyalError, request_id: str) -> Refusal:
    """For an error of the node."""
    return Refusal(problem_object(error), request_id)


def body_of(result: Result, cursor: str = "") -> bytes:
    """JSON, on one line."""
    parts = [b'"data":%b' % result.data] if result.data else []
    if result.errors:
        parts.append(b'"errors":%b' % result.errors)
    if result.cost is not None:
        place = b',"cursor":"%b"' % cursor.encode() if cursor else b""
        parts.append(b'"extensions":{"cost":%d%b}' % (result.cost, place))
    return b"{%b}" % b",".join(parts)
