"""The routes of `/v1/graphql`, which follow the GraphQL over HTTP specification."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from node.api.call import Call
from node.api.openapi.schema import ANY, Json, object_of
from node.api.requests.bodies import check_depth
from node.api.responses.negotiation import parse_accept_header
from node.api.responses.problems import ApiError, invalid_query
from node.api.responses.replies import JSON_TYPE, AnyReply, Reply
from node.api.router import Route
from node.authorization.permissions import Permission
from node.features.graphql.dispatch import GraphqlBody, dispatch_request
from node.features.graphql.documents import (
    delete_document,
    get_document,
    list_documents,
    put_document,
)
from node.features.graphql.resolver.messages import GraphqlResult
from node.features.graphql.responses import encode_response
from node.features.graphql.sockets import socket_for
from node.features.graphql.sse import EVENT_STREAM, stream_of
from node.schema.json_fields import Doc, JsonName

# re-exported so that route discovery finds them
__all__ = [
    "delete_document",
    "get_document",
    "list_documents",
    "put_document",
]

TAG: Final = "GraphQL"
TAG_ABOUT: Final = "A typed GraphQL interface to all other operations, with subscriptions"

GRAPHQL_TYPE: Final = "application/graphql-response+json"
_CONTENT: Final = f"{JSON_TYPE}, {GRAPHQL_TYPE}, {EVENT_STREAM}"
_STATUSES: Final = {"forbidden": 403, "not_found": 404, "document_unknown": 404, "conflict": 409}


@Route(
    "POST /v1/graphql",
    "postGraphql",
    Permission.VIEW,
    {200: "GraphqlAnswer"},
    body=GraphqlBody,
    problems=(400, 408, 413, 415, 429, 503),
    content=_CONTENT,
    is_envelope=True,
)
async def post(call: Call) -> AnyReply:
    """Run a GraphQL query, mutation or subscription; each field requires its own operation's permission."""
    if "Content-Type" not in call.request.headers:
        raise ApiError(
            "unsupported_media_type", "the request has no Content-Type; GraphQL requires application/json"
        )
    body = await call.read(GraphqlBody)
    call.request.taken = None  # release the body, because a subscription retains its request
    return await _respond(call, body)


async def _open_socket(call: Call) -> AnyReply:
    return socket_for(call, get)


@Route(
    "GET /v1/graphql",
    "getGraphql",
    Permission.VIEW,
    {200: "GraphqlAnswer"},
    problems=(400, 405, 429, 503),
    content=_CONTENT,
    is_envelope=True,
    socket=Route("GET /v1/graphql", "getGraphql", Permission.OPEN, {}, is_envelope=True)(_open_socket),
)
async def get(
    call: Call,
    *,
    query: Annotated[str | None, Doc("The GraphQL document.")] = None,
    document_id: Annotated[
        str | None, JsonName("documentId"), Doc("The id of a trusted document, instead of `query`.")
    ] = None,
    operation_name: Annotated[
        str | None, JsonName("operationName"), Doc("The operation to run, if the document has several.")
    ] = None,
    variables: Annotated[str, Doc("The variables, as a JSON object.")] = "",
    extensions: Annotated[str, Doc("The variables, as a JSON object.")] = "",
) -> AnyReply:
    """Run a GraphQL query or subscription, or open a WebSocket that uses the graphql-transport-ws protocol."""
    objects = await _json_of(call, "variables", variables), await _json_of(call, "extensions", extensions)
    return await _respond(call, GraphqlBody(query, document_id, operation_name, *objects))


async def _json_of(call: Call, name: str, text: str) -> msgspec.Raw:
    await check_depth(text.encode(), call.node.settings.json_depth_max)
    try:
        return msgspec.json.decode(text or "null", type=msgspec.Raw)
    except msgspec.DecodeError as error:
        raise invalid_query(name, f"is not JSON: {error}") from None


async def _respond(call: Call, body: GraphqlBody) -> AnyReply:
    """Run the request. A subscription is streamed, and a single result uses the client's preferred media type."""
    request = call.request
    known = [
        name
        for name, _ in parse_accept_header(request.headers.get("Accept", ""))
        if name in _CONTENT.split(", ")
    ]
    kind = known[0] if known else JSON_TYPE
    mode = "any" if request.method == "POST" else "read"
    found = await dispatch_request(call, body, request.headers, mode=mode, can_stream=EVENT_STREAM in known)  # type: ignore[arg-type]
    if isinstance(found, GraphqlResult) and found.refusal == "method_not_allowed":
        advice = "Use POST."
        raise ApiError(
            "method_not_allowed",
            "mutations cannot be sent with GET",
            headers={"Allow": "POST"},
            what_to_do=advice,
        )
    if not isinstance(found, GraphqlResult) or kind == EVENT_STREAM:
        return stream_of(call, found)
    status = _STATUSES.get(found.refusal, 400) if found.refusal and kind == GRAPHQL_TYPE else 200
    return Reply(encode_response(found) + b"\n", status=status, content_type=f"{kind}; charset=utf-8")


SCHEMAS: Final[dict[str, Json]] = {
    "GraphqlAnswer": object_of(
        {
            "data": {**ANY, "description": "Absent if nothing was executed."},
            "errors": {"type": "array", "items": {"type": "object"}},
            "extensions": {
                "type": "object",
                "description": "Contains `cost`, and for a subscription also `cursor`.",
            },
        },
        optional=("data", "errors", "extensions"),
    ),
}
