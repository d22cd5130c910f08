"""The implementation of `client.graphql` and `client.subscribe`.

    response = await client.graphql("{ executions(first: 20, status: FAILED) { nodes { id } } }")
    async for message in client.subscribe("subscription { changes { executions { id status } } }"):
        print(message.data["changes"])

A partial response is returned together with its errors. A response without any data raises its first error.

A query is retried like any read, and also if a root field fails with a transient error. Mutations are retried only if
none of them can have run, or if the idempotency key makes all of them safe to repeat.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any, Final

import aiohttp

from thaiyyal._transport.connection import (
    HEADER_SAFE_KEY,
    NO_EFFECT_CODES,
    ClusterConnection,
    StreamFailures,
    TransientFailure,
)
from thaiyyal._transport.payloads import upload_large_fields
from thaiyyal._transport.values import as_json
from thaiyyal.api.graphql.documents import Operation, clamp_wait_s, find_operation
from thaiyyal.errors import ApiError, ApprovalRequired, ClientError

PATH: Final = "/v1/graphql"
IDEMPOTENT_MUTATIONS: Final = frozenset(
    {
        "startExecution",
        "signalExecution",
        "updateExecution",
        "cancelExecution",
        "pauseExecution",
        "resumeExecution",
        "terminateExecution",
        "retryExecution",
        "forkExecution",
        "skipStep",
        "resolveWrite",
        "continueExecution",
        "addBreakpoint",
    }
)
"""Mutations that have no further effect if they are resent with the same idempotency key."""
key_chars_max: Final = 198
"""The longest idempotency key. A node allows 200 characters, including the `/0` to `/9` that it appends."""
_TRANSIENT_CODES: Final = NO_EFFECT_CODES | {"outcome_unknown"}


@dataclass(frozen=True, slots=True)
class GraphQLResponse:
    """A GraphQL response or subscription message.

    A failed field is None in `data`, and has an entry in `errors`. `cost` counts towards the node's cost limit. Pass a
    message's `cursor` as `after` to resume after it. `raw` is the JSON as received.
    """

    data: Mapping[str, Any]
    errors: tuple[GraphQLError, ...] = ()
    cost: int | None = None
    cursor: str | None = None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False)

    def data_or_raise(self) -> Mapping[str, Any]:
        """Return `data` if it is complete, or raise the first error."""
        if self.errors:
            raise self.errors[0]
        return self.data


class GraphQLError(ApiError):
    """An error in a GraphQL response, with the same `code` and `what_to_do` as in the HTTP API.

    `status` is always 200. `path` leads to the failed field, and is empty if the document was rejected. `locations`
    holds `(line, column)` pairs in the document. `response` is the full response, including its other errors.
    """

    response: GraphQLResponse

    def __init__(self, error: Mapping[str, Any]) -> None:
        super().__init__(200, {**(error.get("extensions") or {}), "detail": error.get("message", "")})
        self.path: tuple[str | int, ...] = tuple(error.get("path") or ())
        self.locations: tuple[tuple[int, int], ...] = tuple(
            (location["line"], location["column"]) for location in error.get("locations") or ()
        )


class MutationApprovalRequired(GraphQLError, ApprovalRequired):
    """The error of a mutation that needs approval. `except ApprovalRequired` catches it too."""

    def __init__(self, error: Mapping[str, Any]) -> None:
        ApprovalRequired.__init__(self, error["extensions"])
        GraphQLError.__init__(self, error)


class GraphQLCalls:
    """Sends GraphQL documents. See `Client.graphql` and `Client.subscribe` for the arguments."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def ask(
        self,
        document: str | None,
        variables: Mapping[str, Any] | None,
        *,
        document_id: str | None,
        operation: str | None,
        key: str | None,
    ) -> GraphQLResponse:
        """Run a query or mutation."""
        document_fields = _document_fields(document, document_id, operation)
        if key is not None:
            check_key(key)
        parsed = None if document is None else find_operation(document, operation)
        if parsed is not None and parsed.kind == "subscription":
            raise ValueError("this document is a subscription; use subscribe() instead")
        given = variables or {}

        async def is_repeatable() -> bool:
            if document_id is not None:
                return await self._is_query(document_fields)
            return parsed is not None and (
                parsed.kind == "query" or IDEMPOTENT_MUTATIONS.issuperset(parsed.root_fields)
            )

        try:
            raw = await self._connection.call(
                "POST",
                PATH,
                body={**document_fields, "variables": await upload_large_fields(self._connection, given)},
                answer_s=clamp_wait_s(given.get("waitS")) if parsed is None else parsed.waits_s(given),
                key=key,
                repeatable=is_repeatable,
                passing=lambda raw: _find_transient_failure(_parse_response(raw), parsed),
            )
        except GraphQLError as error:  # the transient error persisted
            return _raise_if_empty(error.response)
        return _raise_if_empty(_parse_response(raw))

    async def subscribe(
        self,
        document: str | None,
        variables: Mapping[str, Any] | None,
        *,
        document_id: str | None,
        operation: str | None,
        after: str | None,
    ) -> AsyncGenerator[GraphQLResponse]:
        """Stream the messages of a subscription, and reconnect to another node if the stream breaks."""
        document_fields = _document_fields(document, document_id, operation)
        # A mutation would run again on every reconnect. For a trusted document, whose text is unknown here, GET
        # prevents that.
        query: dict[str, str] = {}
        body: dict[str, Any] | None = None
        if document is None:
            query = {**document_fields, "variables": as_json(variables or {}, ascii_only=True)}
        elif (parsed := find_operation(document, operation)) is not None and parsed.kind == "mutation":
            raise ValueError("this document is a mutation; use graphql() instead")
        else:
            body = {**document_fields, "variables": variables or {}}
        failures = StreamFailures()
        while True:
            address = self._connection.choose(failures)
            stream = self._connection.events(address, PATH, query, body=body, last_id=after)
            try:
                async with aclosing(stream):
                    async for kind, raw in stream:
                        if kind == "end":
                            return
                        message = _parse_message(raw) if kind == "next" else None
                        failures.in_a_row = 0
                        if message is not None:
                            after = message.cursor or after
                            yield message
                raise aiohttp.ClientConnectionError("the node closed the subscription unexpectedly")
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                self._connection.lost(address, failures, error)
            await self._connection.pause(failures.in_a_row)

    async def _is_query(self, document_fields: Mapping[str, str]) -> bool:
        """Return whether a trusted document is a query, by sending it with GET, which runs only queries.

        The caller may not be allowed to read the text. The variables are omitted, because those of a mutation may be
        secret and URLs are logged. A node rejects a mutation before it checks the variables.
        """
        try:
            response = _parse_response(await self._connection.call("GET", PATH, query=document_fields))
        except ClientError:
            return False
        return all(error.code != "document_unknown" for error in response.errors)


def check_key(key: str) -> None:
    """Raise `ValueError` if an idempotency key cannot be sent in a header."""
    if len(key) > key_chars_max or not HEADER_SAFE_KEY.fullmatch(key):
        raise ValueError(
            f"an idempotency key must have 1 to {key_chars_max} ASCII characters, with no spaces or double quotes"
        )


def _document_fields(document: str | None, document_id: str | None, operation: str | None) -> dict[str, str]:
    if (document is None) == (document_id is None):
        raise ValueError("pass either a document or the document_id of a trusted document")
    document_fields = {"query": document, "documentId": document_id, "operationName": operation}
    return {name: value for name, value in document_fields.items() if value is not None}


def _parse_response(raw: Any) -> GraphQLResponse:
    if not isinstance(raw, dict) or not (raw.get("data") is not None or raw.get("errors")):
        detail = "the response has neither data nor errors; check that the URL points to a node"
        raise ApiError(200, {"code": "not_graphql", "detail": detail})
    extensions = raw.get("extensions") or {}
    errors = tuple(map(_parse_error, raw.get("errors") or ()))
    response = GraphQLResponse(
        raw.get("data") or {}, errors, extensions.get("cost"), extensions.get("cursor"), raw
    )
    for error in errors:
        error.response = response
    return response


def _parse_error(error: Mapping[str, Any]) -> GraphQLError:
    waits = (error.get("extensions") or {}).get("code") == "waits_for_agreement"
    return MutationApprovalRequired(error) if waits else GraphQLError(error)


def _is_empty(response: GraphQLResponse) -> bool:
    """Return whether the document was rejected or all of its root fields failed."""
    failed = {error.path[0] for error in response.errors if error.path}
    return bool(response.errors) and all(
        value is None and name in failed for name, value in response.data.items()
    )


def _raise_if_empty(response: GraphQLResponse) -> GraphQLResponse:
    if _is_empty(response):
        raise response.errors[0]
    return response


def _parse_message(raw: Any) -> GraphQLResponse:
    """Parse a subscription message. If it has only transient errors, raise an aiohttp error to change nodes."""
    message = _parse_response(raw)
    if _is_empty(message) and all(error.code in _TRANSIENT_CODES for error in message.errors):
        raise aiohttp.ClientConnectionError(str(message.errors[0]))
    return _raise_if_empty(message)


def _find_transient_failure(response: GraphQLResponse, parsed: Operation | None) -> TransientFailure | None:
    """Return the transient error that justifies resending the document, if there is one.

    An error below a root field does not count, because that field's mutation has already run.
    """
    transient = [
        error for error in response.errors if error.code in _TRANSIENT_CODES and len(error.path) <= 1
    ]
    if not transient:
        return None
    has_all_failed = _is_empty(response) and len(transient) == len(response.errors)
    if parsed is not None and parsed.kind == "mutation" and not has_all_failed:
        return None  # a retry would run it after the mutations that follow it
    definite = has_all_failed and all(error.code in NO_EFFECT_CODES for error in transient)
    return TransientFailure(max(transient, key=lambda error: error.retry_after_s or 0.0), definite)
