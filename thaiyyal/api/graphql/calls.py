"""GraphQL from Python: what is behind `client.graphql` and `client.subscribe`.

    answer = await client.graphql("{ executions(first: 20, status: FAILED) { nodes { id } } }")
    async for message in client.subscribe("subscription { changes { executions { id status } } }"):
        print(message.data["changes"])

An answer of which something is there is returned, with the errors of the rest. One of which nothing is there is raised.

A query is repeated as every read is, also when one of its root fields has failed for a reason that passes. Mutations
are repeated when certainly none of them was carried out, or when all of them are of those that a key makes safe.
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
from thaiyyal.api.graphql.documents import Operation, clamp_wait_s, find_operation
from thaiyyal.errors import ApiError, ClientError, WaitsForAgreement
from thaiyyal.files import to_json

PATH: Final = "/v1/graphql"
IDEMPOTENT_MUTATIONS: Final = frozenset(
    {
        "startExecution",
        "signalExecution",
        "cancelExecution",
        "pauseExecution",
        "resumeExecution",
        "terminateExecution",
        "retryExecution",
        "forkExecution",
        "skipStep",
        "continueExecution",
        "addBreakpoint",
    }
)
"""Mutations that do nothing more when they come again under the same key."""
key_chars_max: Final = 198
"""A node takes 200, and adds `/0` to `/9`."""
_TRANSIENT_CODES: Final = NO_EFFECT_CODES | {"outcome_unknown"}


@dataclass(frozen=True, slots=True)
class GraphQLAnswer:
    """An answer, or a message of a subscription. A field of `data` that has failed is None, and is in `errors`.

    `cost` is what the document counts towards the node's limit. `cursor`, of a message, is the `after` that goes on
    behind it. `raw` is the JSON as it came."""

    data: Mapping[str, Any]
    errors: tuple[GraphQLError, ...] = ()
    cost: int | None = None
    cursor: str | None = None
    raw: Mapping[str, Any] = field(default_factory=dict, repr=False)

    def whole(self) -> Mapping[str, Any]:
        """`data`, for whoever has no use for a part: raises the first error, if there is one."""
        if self.errors:
            raise self.errors[0]
        return self.data


class GraphQLError(ApiError):
    """One error of an answer, with the `code` and `what_to_do` of the HTTP API; `status` is that of the answer, 200.

    `path` leads to the field that has failed, and is empty where the document was refused. `locations` are (line,
    column) in the document. `answer` is all of the answer, with its other errors."""

    answer: GraphQLAnswer

    def __init__(self, error: Mapping[str, Any]) -> None:
        super().__init__(200, {**(error.get("extensions") or {}), "detail": error.get("message", "")})
        self.path: tuple[str | int, ...] = tuple(error.get("path") or ())
        self.locations: tuple[tuple[int, int], ...] = tuple(
            (location["line"], location["column"]) for location in error.get("locations") or ()
        )


class MutationWaits(GraphQLError, WaitsForAgreement):
    """The error of a mutation that others have to agree to; `except WaitsForAgreement` takes it as of any call."""

    def __init__(self, error: Mapping[str, Any]) -> None:
        WaitsForAgreement.__init__(self, error["extensions"])
        GraphQLError.__init__(self, error)


class GraphQLCalls:
    """See the module's docstring, and Client.graphql and Client.subscribe for the arguments."""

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
    ) -> GraphQLAnswer:
        """A query, or mutations."""
        document_fields = _document_fields(document, document_id, operation)
        if key is not None:
            check_key(key)
        parsed = None if document is None else find_operation(document, operation)
        if parsed is not None and parsed.kind == "subscription":
            raise ValueError("this is a subscription: follow it with subscribe()")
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
        except GraphQLError as error:  # it has not passed
            return _raise_if_empty(error.answer)
        return _raise_if_empty(_parse_response(raw))

    async def subscribe(
        self,
        document: str | None,
        variables: Mapping[str, Any] | None,
        *,
        document_id: str | None,
        operation: str | None,
        after: str | None,
    ) -> AsyncGenerator[GraphQLAnswer]:
        """The messages of a subscription, from one node after the other."""
        document_fields = _document_fields(document, document_id, operation)
        # A mutation would be carried out again with each stream. Where only the node knows the text, GET rules it out.
        query: dict[str, str] = {}
        body: dict[str, Any] | None = None
        if document is None:
            query = {**document_fields, "variables": to_json(variables or {}, ascii_only=True)}
        elif (parsed := find_operation(document, operation)) is not None and parsed.kind == "mutation":
            raise ValueError("this is a mutation: send it with graphql()")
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
                raise aiohttp.ClientConnectionError("the node has broken off the subscription")
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                self._connection.lost(address, failures, error)
            await self._connection.pause(failures.in_a_row)

    async def _is_query(self, document_fields: Mapping[str, str]) -> bool:
        """Of a trusted document, whose text the caller may not be allowed to see: a node runs nothing else for a GET.

        The variables are left out, since those of a mutation may be secrets and addresses get into logs. A node
        refuses a mutation before it looks at them."""
        try:
            response = _parse_response(await self._connection.call("GET", PATH, query=document_fields))
        except ClientError:
            return False
        return all(error.code != "document_unknown" for error in response.errors)


def check_key(key: str) -> None:
    """Raises ValueError for an idempotency key that a header cannot carry."""
    if len(key) > key_chars_max or not HEADER_SAFE_KEY.fullmatch(key):
        raise ValueError(
            f"the key of a document has 1 to {key_chars_max} ASCII characters, without spaces and double quotes"
        )


def _document_fields(document: str | None, document_id: str | None, operation: str | None) -> dict[str, str]:
    if (document is None) == (document_id is None):
        raise ValueError("give either a document, or the document_id of a trusted one")
    document_fields = {"query": document, "documentId": document_id, "operationName": operation}
    return {name: value for name, value in document_fields.items() if value is not None}


def _parse_response(raw: Any) -> GraphQLAnswer:
    if not isinstance(raw, dict) or not (raw.get("data") is not None or raw.get("errors")):
        detail = "the answer has neither data nor errors: is this the address of a node?"
        raise ApiError(200, {"code": "not_graphql", "detail": detail})
    extensions = raw.get("extensions") or {}
    errors = tuple(map(_parse_error, raw.get("errors") or ()))
    response = GraphQLAnswer(
        raw.get("data") or {}, errors, extensions.get("cost"), extensions.get("cursor"), raw
    )
    for error in errors:
        error.answer = response
    return response


def _parse_error(error: Mapping[str, Any]) -> GraphQLError:
    waits = (error.get("extensions") or {}).get("code") == "waits_for_agreement"
    return MutationWaits(error) if waits else GraphQLError(error)


def _is_empty(response: GraphQLAnswer) -> bool:
    """The document was refused, or each of its root fields has failed."""
    failed = {error.path[0] for error in response.errors if error.path}
    return bool(response.errors) and all(
        value is None and name in failed for name, value in response.data.items()
    )


def _raise_if_empty(response: GraphQLAnswer) -> GraphQLAnswer:
    if _is_empty(response):
        raise response.errors[0]
    return response


def _parse_message(raw: Any) -> GraphQLAnswer:
    """Raises one of aiohttp's errors where the node has nothing to tell for the moment: another one is asked."""
    message = _parse_response(raw)
    if _is_empty(message) and all(error.code in _TRANSIENT_CODES for error in message.errors):
        raise aiohttp.ClientConnectionError(str(message.errors[0]))
    return _raise_if_empty(message)


def _find_transient_failure(response: GraphQLAnswer, parsed: Operation | None) -> TransientFailure | None:
    """The error for which the document may be sent again. One below a root field is none: its mutation was done."""
    transient = [
        error for error in response.errors if error.code in _TRANSIENT_CODES and len(error.path) <= 1
    ]
    if not transient:
        return None
    has_all_failed = _is_empty(response) and len(transient) == len(response.errors)
    if parsed is not None and parsed.kind == "mutation" and not has_all_failed:
        return None  # it would be done after those that stand behind it
    definite = has_all_failed and all(error.code in NO_EFFECT_CODES for error in transient)
    return TransientFailure(max(transient, key=lambda error: error.retry_after_s or 0.0), definite)
