"""GraphQL errors, which carry the HTTP API's `code` and `what_to_do` in `extensions`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from graphql import GraphQLError, Node

Json = dict[str, Any]

_PROBLEM_FIELDS: Final = (
    *("what_to_do", "limit", "retry_after_s", "leader_id", "elsewhere", "problems"),
    *("last_event", "exact_until", "position"),
)
_MESSAGE_CHARS_MAX: Final = 1000  # graphql-core's messages quote the client's input


class GraphqlFailure(Exception):
    """A field error, or a reason why a document is rejected."""

    def __init__(
        self, code: str, message: str, what_to_do: str = "", *, status: int = 0, **more: Any
    ) -> None:
        """`status` is the status of the HTTP API's response, if there was one."""
        super().__init__(message)
        self.code = code
        self.message = message
        self.status = status
        self.extensions: Json = {"code": code, "what_to_do": what_to_do, **more}

    def to_json(self, request_id: str, nodes: Sequence[Node] = (), path: Sequence[str | int] = ()) -> Json:
        """Return the entry for the response's `errors` list."""
        entry: Json = {**GraphQLError(self.message, nodes or None, path=path or None).formatted}
        return entry | {"extensions": {**self.extensions, "request_id": request_id}}


class DocumentRejectedError(Exception):
    """A document was rejected before any of it ran."""

    def __init__(self, reasons: Sequence[tuple[GraphqlFailure, GraphQLError | None]]) -> None:
        """`reasons` pairs each failure with the error that holds its source location, if any."""
        super().__init__()
        self.reasons = reasons

    def to_json(self, request_id: str) -> list[Json]:
        """Return the response's complete `errors` list."""
        entries = [failure.to_json(request_id) for failure, _ in self.reasons]
        for entry, (_, error) in zip(entries, self.reasons, strict=True):
            if error is not None and error.locations:
                entry["locations"] = [each.formatted for each in error.locations[:10]]
        return entries


def failure_from_problem(problem: Mapping[str, Any]) -> GraphqlFailure:
    """Convert a problem response of the HTTP API to a failure."""
    more = {name: problem[name] for name in _PROBLEM_FIELDS if name in problem}
    return GraphqlFailure(problem["code"], problem["detail"], status=problem["status"], **more)


def invalid_document(*errors: GraphQLError) -> DocumentRejectedError:
    """Return the rejection for errors that graphql-core found in a document."""
    advice = (
        "Correct the document. `thaiyyal-node graphql --schema` and the console's GraphQL explorer show the "
        "available fields."
    )
    return DocumentRejectedError(
        [
            (GraphqlFailure("document_invalid", each.message[:_MESSAGE_CHARS_MAX], advice), each)
            for each in errors
        ]
    )


def too_large(
    found: str, limit: str, bound: int, what_to_do: str, value: int | None = None
) -> GraphqlFailure:
    """Return the failure for an exceeded limit. `found` describes the excess, and `value` is the measured amount."""
    more: Json = {} if value is None else {"found": value}
    return GraphqlFailure("too_large", f"{found} (limit: {limit}={bound})", what_to_do, limit=limit, **more)


def reject_document(failure: GraphqlFailure) -> DocumentRejectedError:
    """Return the rejection for a failure that has no source location."""
    return DocumentRejectedError([(failure, None)])
