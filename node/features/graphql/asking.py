"""From what a client sends, by whichever transport, to its answer or to the messages of its subscription."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Mapping
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta, Raw, Struct, field

from node.api.authentication import Unauthenticated
from node.api.bodies import json_kind
from node.api.entrance import DocumentsOnly
from node.api.event_streams import check_room
from node.api.problems import ApiError, problem_object
from node.api.replies import AnyReply, Reply, StreamReply
from node.api.server import Call
from node.caller import not_looking
from node.coordinator.state.levels import GRAPHQL_LEVEL
from node.errors import NotFound, Overloaded, ThaiyyalError, Unavailable
from node.features.graphql import following
from node.features.graphql.answers import Message, Refusal, refusal
from node.features.graphql.background import Resolvers
from node.features.graphql.changes import Subscribers
from node.features.graphql.cursors import index_of
from node.features.graphql.documents import whole_id
from node.features.graphql.questions import GetDocument
from node.features.graphql.state import id_of, unknown
from node.features.graphql.way_back import WayBack, inner_call
from node.graphql.messages import CURSOR, Done, Job, Request, Result, Subscribed

LOGIN_S: Final = 2.0
"""So often a subscriber is looked at again. With a tick, and what a worker remembers, a revoked token has 8 s."""

Messages = AsyncGenerator[Message | None, None]
"""None: a second has passed. Raises ThaiyyalError where the subscriber is to ask again: Unauthenticated, if they may
not go on as they are."""


class GraphqlBody(Struct, frozen=True, rename="camel"):
    """`POST /v1/graphql`: a document as `query`, or the id of a trusted one. Other fields are passed over, as the
    specification has it."""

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
    """Where clients put an id that have no place for it beside the query; and where Apollo's do."""

    document_id: str | None = None
    persisted_query: _Persisted | None = None


async def ask(
    call: Call,
    asked: GraphqlBody,
    headers: Mapping[str, str],
    *,
    mode: Literal["read", "any"] = "any",
    can_stream: bool = True,
    way: WayBack | None = None,
) -> Result | Messages:
    """`headers`: those by which the caller was let in. `way`: for who has to know whether a mutation has begun. Raises
    ThaiyyalError for what is wrong before GraphQL begins, and when the process is lost."""
    variables = _object(asked.variables, "variables")
    try:
        job = Job(
            text=await _text(call, asked), operation=asked.operation_name, variables=variables, mode=mode
        )
        with call.node.part(Resolvers).admitted(call.caller.subject):
            found = await (way or WayBack(call)).resolve(job)
        if isinstance(found, Done):
            return found.results[0]
        if not can_stream:
            advice = "Send `Accept: text/event-stream`, or open a websocket with the protocol graphql-transport-ws."
            error = ApiError(
                "document_invalid",
                "a subscription has many answers, and this request takes one",
                what_to_do=advice,
            )
            raise refusal(error, call.caller.request_id)
        return await _subscribe(call, job, found, headers)
    except Refusal as refused:
        return refused.result


def _object(raw: Raw, name: str) -> bytes:
    """Empty for null. Raises ApiError."""
    text = bytes(raw).strip()
    if text[:1] not in (b"", b"{", b"n"):
        advice = "Send the object itself, not a text with its JSON."
        raise ApiError("wrong_type", f"{name}: expected an object, got {json_kind(text)}", what_to_do=advice)
    return b"" if text == b"null" else text


async def _text(call: Call, asked: GraphqlBody) -> str:
    """Raises ApiError, Forbidden, Refusal."""
    try:
        more = msgspec.json.decode(_object(asked.extensions, "extensions") or b"{}", type=_Extensions)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise ApiError("wrong_type", f"extensions: {error}") from None
    text, id = asked.query, asked.document_id or more.document_id
    if id is None and not text and more.persisted_query is not None:
        id = more.persisted_query.sha256_hash
    if id is None and text is None:
        raise ApiError(
            "missing_field", "give `query`, a document of GraphQL, or `documentId`, that of a trusted one"
        )
    if id is not None and text and id_of(text) != whole_id(id):
        raise ApiError("invalid_value", "`documentId` is not that of `query`; send one of them")
    if id is None and text is not None and not call.caller.documents_only:
        return text
    if (trusted := await _trusted(call, id_of(text) if text else whole_id(id or ""))) is not None:
        return trusted
    if id is None:
        raise DocumentsOnly(f"{call.caller.subject} may run trusted documents only, and this text is none")
    problem = problem_object(ApiError("document_unknown", unknown(id)))
    if more.persisted_query is not None:  # by these words Apollo's client knows to send the text
        problem["detail"] = "PersistedQueryNotFound"
    raise Refusal(problem, call.caller.request_id)


async def _trusted(call: Call, id: str) -> str | None:
    """This node's own replica may be behind."""
    for stale in (True, False) if call.node.level() >= GRAPHQL_LEVEL else ():
        with contextlib.suppress(NotFound):
            return (await call.ask(GetDocument(call.caller.tenant, id), stale=stale)).text
    return None


async def _subscribe(
    call: Call, job: Job, subscribed: Subscribed, headers: Mapping[str, str]
) -> Result | Messages:
    """Raises Refusal, Overloaded, Unavailable."""
    check_room(call)
    after = headers.get("Last-Event-ID") or subscribed.arguments.get("after")
    try:
        if subscribed.stream != "changes":
            position = following.Position(subscribed, after)
            inner = inner_call(call, position.request)
            reply = await _begun(inner)
            parts = reply.parts if isinstance(reply, StreamReply) else None
            return _guarded(
                call, inner, job, headers, following.follow(call, job, subscribed, parts, position)
            )
        cluster_id = call.node.part(Resolvers).cluster_id
        index = index_of(cluster_id, after) if after else None
    except ApiError as error:
        raise refusal(error, call.caller.request_id) from None
    inner = inner_call(call, Request(CURSOR))
    reply = await _begun(inner)
    assert isinstance(reply, Reply)
    now = index_of(cluster_id, msgspec.json.decode(reply.body)["cursor"]) or 0
    index = now if not after else index if index is not None and index <= now else None
    messages = call.server.own(Subscribers).follow(call, job, subscribed, index, is_resumed=bool(after))
    return _guarded(call, inner, job, headers, _counted(call, messages))


async def _begun(inner: Call) -> AnyReply:
    """The route's own answer. Raises Refusal; and Overloaded or Unavailable for what is worth another try."""
    reply = await inner.server.carry_out(inner)
    if reply.status < 400:
        return reply
    problem: dict[str, Any] = msgspec.json.decode(reply.body) if isinstance(reply, Reply) else {}
    if reply.status == 429:
        raise Overloaded(problem["detail"], limit=problem["limit"], retry_after_s=problem["retry_after_s"])
    if reply.status >= 499:
        raise Unavailable(problem.get("detail", "the node is stopping"))
    raise Refusal(problem, inner.caller.request_id)


async def _counted(call: Call, messages: Messages) -> Messages:
    """Towards `streams_max`, as the streams of routes count themselves."""
    call.server.counters.streams += 1
    try:
        async with contextlib.aclosing(messages):
            async for message in messages:
                yield message
    finally:
        call.server.counters.streams -= 1


async def _guarded(
    call: Call, inner: Call, job: Job, headers: Mapping[str, str], messages: Messages
) -> Messages:
    """While the node runs, and the caller would be let in to the route again."""
    loop, counts = asyncio.get_running_loop(), call.node.part(Resolvers).counts
    asked_at = loop.time()
    counts["subscriptions"] += 1
    try:
        async with contextlib.aclosing(messages):
            async for message in messages:
                if call.server.stopping.is_set():
                    raise Unavailable("the node is stopping")
                if loop.time() - asked_at >= LOGIN_S:
                    if not await _is_let_in(call, inner, job, headers):
                        raise Unauthenticated("the login, or the right to follow this, has ended")
                    asked_at = loop.time()
                yield message
    finally:
        counts["subscriptions"] -= 1


async def _is_let_in(call: Call, inner: Call, job: Job, headers: Mapping[str, str]) -> bool:
    with not_looking(), contextlib.suppress(ThaiyyalError):  # while nobody can tell, it is so
        if call.caller.documents_only and await _trusted(call, id_of(job.text)) is None:
            return False
        return await call.server.entrance.is_let_in(call.shown, inner.route, inner.parameters, headers)
    return True
