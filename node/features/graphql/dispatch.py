"""Turns a GraphQL request from any transport into a response or a stream of subscription messages."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Mapping
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta, Raw, Struct, field

from node.api.auth.authentication import Unauthenticated
from node.api.auth.request_guard import DocumentsOnly
from node.api.call import Call
from node.api.requests.bodies import json_kind
from node.api.responses.event_streams import check_stream_capacity
from node.api.responses.problems import ApiError, problem_object
from node.api.responses.replies import AnyReply, Reply, StreamReply
from node.authorization.caller import masked_reads
from node.errors import NotFound, Overloaded, ThaiyyalError, Unavailable
from node.features.graphql import execution_streams
from node.features.graphql.api_bridge import GraphqlApiBridge, inner_call
from node.features.graphql.background import GraphqlJobLimit, GraphqlResolverService
from node.features.graphql.changes import ChangeSubscriptions
from node.features.graphql.cursors import index_of, log_name
from node.features.graphql.documents import normalize_document_id
from node.features.graphql.queries import GetDocument
from node.features.graphql.resolver.messages import (
    CURSOR_OPERATION,
    GraphqlJob,
    GraphqlResult,
    JobDone,
    OperationRequest,
    SubscriptionSpec,
)
from node.features.graphql.responses import GraphqlRejection, SubscriptionMessage, rejection_for
from node.features.graphql.state import id_of, unknown_document_message

REAUTHENTICATE_S: Final = 2.0
"""The interval at which a subscriber's access is checked again.

Together with one tick and a worker's cache, this lets a revoked token work for at most 8 seconds.
"""

SubscriptionStream = AsyncGenerator[SubscriptionMessage | None]
"""The messages of a subscription, with None after each second without one.

Raises `ThaiyyalError` if the client must subscribe again, and specifically `Unauthenticated` if it has lost access.
"""


class GraphqlBody(Struct, frozen=True, rename="camel"):
    """`POST /v1/graphql`: send a document in `query`, or the id of a trusted document. Unknown fields are ignored, as
    the specification requires.
    """

    query: str | None = None
    document_id: Annotated[str, Meta(max_length=200)] | None = None
    operation_name: str | None = None
    variables: Annotated[Raw, Meta(extra_json_schema={"type": ["object", "null"]})] = field(
        default_factory=Raw
    )
    extensions: Annotated[Raw, Meta(extra_json_schema={"type": ["object", "null"]})] = field(
        default_factory=Raw
    )


class _Persisted(Struct, rename="camel"):
    sha256_hash: str


class _Extensions(Struct, rename="camel"):
    """The request extensions that can hold a document id, for Apollo and for clients without a top-level field."""

    document_id: str | None = None
    persisted_query: _Persisted | None = None


async def dispatch_request(
    call: Call,
    body: GraphqlBody,
    headers: Mapping[str, str],
    *,
    mode: Literal["read", "any"] = "any",
    can_stream: bool = True,
    way: GraphqlApiBridge | None = None,
) -> GraphqlResult | SubscriptionStream:
    """Run a GraphQL request, and return its result or its subscription stream.

    `headers` are those that authenticated the caller. Pass `way` to find out later whether a mutation has started.
    Raises `ThaiyyalError` for problems outside of GraphQL itself, and if the resolver process is lost.
    """
    variables = _object(body.variables, "variables")
    try:
        job = GraphqlJob(
            text=await _document_text(call, body),
            operation=body.operation_name,
            variables=variables,
            mode=mode,
        )
        with call.home.singleton(GraphqlJobLimit).admit(call.caller.subject):
            found = await (way or GraphqlApiBridge(call)).resolve(job)
        if isinstance(found, JobDone):
            return found.results[0]
        if not can_stream:
            advice = "Send `Accept: text/event-stream`, or open a websocket with the protocol graphql-transport-ws."
            error = ApiError(
                "document_invalid",
                "a subscription returns many responses, but this request accepts only one",
                what_to_do=advice,
            )
            raise rejection_for(error, call.caller.request_id)
        return await _subscribe(call, job, found, headers)
    except GraphqlRejection as refused:
        return refused.result


def _object(raw: Raw, name: str) -> bytes:
    """Return a raw JSON object, or empty bytes for null. Raises `ApiError` for any other value."""
    text = bytes(raw).strip()
    if text[:1] not in (b"", b"{", b"n"):
        advice = "Send the object itself, not a JSON string."
        raise ApiError("wrong_type", f"{name}: expected an object, got {json_kind(text)}", what_to_do=advice)
    return b"" if text == b"null" else text


async def _document_text(call: Call, body: GraphqlBody) -> str:
    """Return the inline or trusted document to run. Raises `ApiError`, `Forbidden` or `GraphqlRejection`."""
    try:
        more = msgspec.json.decode(_object(body.extensions, "extensions") or b"{}", type=_Extensions)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise ApiError("wrong_type", f"extensions: {error}") from None
    text, id = body.query, body.document_id or more.document_id
    if id is None and not text and more.persisted_query is not None:
        id = more.persisted_query.sha256_hash
    if id is None and text is None:
        raise ApiError(
            "missing_field",
            "provide `query` (a GraphQL document) or `documentId` (the id of a trusted document)",
        )
    if id is not None and text and id_of(text) != normalize_document_id(id):
        raise ApiError("invalid_value", "`documentId` does not match `query`; send only one of them")
    if id is None and text is not None and not call.caller.documents_only:
        return text
    if (
        trusted := await _trusted_document(call, id_of(text) if text else normalize_document_id(id or ""))
    ) is not None:
        return trusted
    if id is None:
        raise DocumentsOnly(
            f"{call.caller.subject} may run only trusted documents, and this document is not trusted"
        )
    problem = problem_object(ApiError("document_unknown", unknown_document_message(id)))
    if more.persisted_query is not None:  # this message makes Apollo's client send the full text
        problem["detail"] = "PersistedQueryNotFound"
    raise GraphqlRejection(problem, call.caller.request_id)


async def _trusted_document(call: Call, id: str) -> str | None:
    """Return a trusted document's text, or None. A miss is checked with the leader, as the local replica may lag."""
    for stale in (True, False):
        with contextlib.suppress(NotFound):
            return (await call.call_leader(GetDocument(call.caller.tenant, id), stale=stale)).text
    return None


async def _subscribe(
    call: Call, job: GraphqlJob, subscribed: SubscriptionSpec, headers: Mapping[str, str]
) -> GraphqlResult | SubscriptionStream:
    """Start a subscription. Raises `GraphqlRejection`, `Overloaded` or `Unavailable`."""
    check_stream_capacity(call)
    after = headers.get("Last-Event-ID") or subscribed.arguments.get("after")
    try:
        if subscribed.stream != "changes":
            position = execution_streams.ExecutionStreamPosition(subscribed, after)
            inner = inner_call(call, position.request)
            reply = await _call_route(inner)
            parts = reply.parts if isinstance(reply, StreamReply) else None
            return _while_authorized(
                call, inner, job, headers, execution_streams.follow(call, job, subscribed, parts, position)
            )
        call = await call.at_current_home()
        cluster_id = log_name(call.node.service(GraphqlResolverService).cluster_id, call.caller.epoch)
        index = index_of(cluster_id, after) if after else None
    except ApiError as error:
        raise rejection_for(error, call.caller.request_id) from None
    inner = inner_call(call, OperationRequest(CURSOR_OPERATION))
    reply = await _call_route(inner)
    assert isinstance(reply, Reply)
    now = index_of(cluster_id, msgspec.json.decode(reply.body)["cursor"]) or 0
    index = now if not after else index if index is not None and index <= now else None
    messages = _changes(call, job, subscribed, index, is_resumed=bool(after))
    return _while_authorized(call, inner, job, headers, _count_stream(call, messages))


async def _changes(
    call: Call, job: GraphqlJob, subscribed: SubscriptionSpec, index: int | None, *, is_resumed: bool
) -> SubscriptionStream:
    """Yield a tenant's changes. After a move, the next message comes from the new partition and reports `missed`."""
    while True:
        messages = call.server.singleton(ChangeSubscriptions).follow(
            call, job, subscribed, index, is_resumed=is_resumed
        )
        async with contextlib.aclosing(messages):
            async for message in messages:
                if (moved := await call.at_current_home()) is not call:
                    break
                yield message
        call, index, is_resumed = moved, None, True


async def _call_route(inner: Call) -> AnyReply:
    """Call the underlying route, and return its reply.

    Raises `Overloaded` or `Unavailable` for retryable errors, and `GraphqlRejection` for the others.
    """
    reply = await inner.server.dispatch_inner(inner)
    if reply.status < 400:
        return reply
    problem: dict[str, Any] = msgspec.json.decode(reply.body) if isinstance(reply, Reply) else {}
    if reply.status == 429:
        raise Overloaded(problem["detail"], limit=problem["limit"], retry_after_s=problem["retry_after_s"])
    if reply.status >= 499:
        raise Unavailable(problem.get("detail", "the node is stopping"))
    raise GraphqlRejection(problem, inner.caller.request_id)


async def _count_stream(call: Call, messages: SubscriptionStream) -> SubscriptionStream:
    """Count the subscription towards `streams_max`, as streaming routes do for themselves."""
    call.server.streams.used += 1
    try:
        async with contextlib.aclosing(messages):
            async for message in messages:
                yield message
    finally:
        call.server.streams.used -= 1


async def _while_authorized(
    call: Call, inner: Call, job: GraphqlJob, headers: Mapping[str, str], messages: SubscriptionStream
) -> SubscriptionStream:
    """Yield the messages for as long as the node runs and the caller still has access to the route."""
    loop, counts = asyncio.get_running_loop(), call.node.service(GraphqlResolverService).counts
    checked_at = loop.time()
    counts["subscriptions"] += 1
    try:
        async with contextlib.aclosing(messages):
            async for message in messages:
                if call.server.stopping.is_set():
                    raise Unavailable("the node is stopping")
                if loop.time() - checked_at >= REAUTHENTICATE_S:
                    if not await _is_still_authorized(call, inner, job, headers):
                        raise Unauthenticated(
                            "the login has expired, or the permission for this subscription was revoked"
                        )
                    checked_at = loop.time()
                yield message
    finally:
        counts["subscriptions"] -= 1


async def _is_still_authorized(call: Call, inner: Call, job: GraphqlJob, headers: Mapping[str, str]) -> bool:
    with masked_reads(), contextlib.suppress(ThaiyyalError):  # if the check is unavailable, access continues
        if call.caller.documents_only and await _trusted_document(call, id_of(job.text)) is None:
            return False
        return await call.server.guard.is_still_authorized(
            call.credentials, inner.route, inner.parameters, headers
        )
    return True
