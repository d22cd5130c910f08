"""The routes of `/v1/access/documents`, which manage a tenant's trusted GraphQL documents.

Clients refer to these documents by id, and some tokens may run no others.
"""

from __future__ import annotations

import time
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta, Struct

from node.api.openapi.schema import (
    COUNT,
    CREATE_PROBLEMS,
    CURSOR_QUERY,
    LIMIT_QUERY,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    Json,
    object_of,
    ref,
)
from node.api.responses.render import page_json, time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.errors import Problem, RequestInvalid
from node.feature_levels import GRAPHQL_LEVEL
from node.features.graphql.api_bridge import GraphqlApiBridge
from node.features.graphql.background import GraphqlResolverService
from node.features.graphql.queries import (
    DeleteDocumentMutation,
    GetDocument,
    ListDocuments,
    PutDocumentMutation,
)
from node.features.graphql.resolver.messages import GraphqlJob, JobDone
from node.features.graphql.state import PREFIX, TrustedDocument, id_of


class DocumentBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/access/documents`: `text` contains the operations and their fragments. `name` is a display name. With
    `dry_run`, the document is validated but not stored.
    """

    text: str
    name: Annotated[str, Meta(max_length=200)] = ""
    dry_run: bool = False


def normalize_document_id(id: str) -> str:
    """Return the id in lowercase with its `sha256:` prefix, which clients may omit."""
    return PREFIX + id[:100].lower().removeprefix(PREFIX)


def _check_level(call: Call) -> None:
    call.check_level(GRAPHQL_LEVEL, "trusted documents")


@Route(
    "POST /v1/access/documents",
    "putDocument",
    Permission.ACCESS,
    {200: "Document", 201: "Document"},
    tag="access",
    body=DocumentBody,
    problems=CREATE_PROBLEMS,
)
async def put_document(call: Call) -> AnyReply:
    """Add a trusted GraphQL document; its id is the SHA-256 hash of its exact text."""
    fields = await call.read(DocumentBody)
    _check_level(call)
    with call.node.service(GraphqlResolverService).limit.admit(call.caller.subject):
        checked = await GraphqlApiBridge(call).resolve(GraphqlJob(text=fields.text, mode="check"))
    assert isinstance(checked, JobDone), "nothing is followed"
    if errors := checked.results[0].errors:
        problems = [_problem(each) for each in msgspec.json.decode(errors)]
        raise RequestInvalid(problems[0].message, code="document_invalid", problems=problems)
    if fields.dry_run:
        found, is_new = TrustedDocument(fields.text, fields.name, time.time(), call.caller.subject), False
    else:
        found, is_new = await call.call_leader(
            PutDocumentMutation(call.caller.tenant, fields.text, fields.name)
        )
    return Reply(as_json(_object(id_of(fields.text), found.size, found)), status=201 if is_new else 200)


def _problem(error: Json) -> Problem:
    where = "".join(
        f"line {each['line']}, column {each['column']}: " for each in error.get("locations", ())[:1]
    )
    return Problem("text", where + error["message"], error["extensions"]["code"])


@Route(
    "GET /v1/access/documents",
    "listDocuments",
    Permission.ACCESS,
    {200: "DocumentPage"},
    tag="access",
    parameters=(LIMIT_QUERY, CURSOR_QUERY),
    problems=(400, 409, 503),
    is_dry_run=True,
)
async def list_documents(call: Call) -> AnyReply:
    """List the tenant's trusted documents, ordered by id."""
    query = call.query()
    limit = query.integer("limit", 100)
    _check_level(call)
    found = await call.call_leader(
        ListDocuments(call.caller.tenant, query.get("cursor", "")[:100], limit + 1)
    )
    items = [_object(each.id, each.size, each.document) for each in found[:limit]]
    return Reply(page_json("items", items, found[limit - 1].id if len(found) > limit else None))


@Route(
    "GET /v1/access/documents/{id}",
    "getDocument",
    Permission.ACCESS,
    {200: "Document"},
    tag="access",
    problems=(400, 404, 409, 503),
    is_dry_run=True,
)
async def get_document(call: Call) -> AnyReply:
    """Get a trusted document, including its text."""
    call.query()
    _check_level(call)
    id = normalize_document_id(call.parameters["id"])
    found = await call.call_leader(GetDocument(call.caller.tenant, id))
    return Reply(as_json(_object(id, found.size, found) | {"text": found.text}))


@Route(
    "DELETE /v1/access/documents/{id}",
    "deleteDocument",
    Permission.ACCESS,
    {204: None},
    tag="access",
    problems=(404, 409, 429, 503, 507),
)
async def delete_document(call: Call) -> AnyReply:
    """Delete a trusted document; its subscriptions end for tokens that are limited to trusted documents."""
    _check_level(call)
    await call.call_leader(
        DeleteDocumentMutation(call.caller.tenant, normalize_document_id(call.parameters["id"]))
    )
    return Reply(b"", status=204, content_type="")


def _object(id: str, size: int, document: TrustedDocument) -> dict[str, Any]:
    return {
        "id": id,
        "name": document.name,
        "bytes": size,
        "created_at": time_text(document.created_at),
        "created_by": document.created_by,
    }


DOCUMENT_SCHEMAS: Final[dict[str, Json]] = {
    "Document": object_of(
        {
            "id": {
                **TEXT,
                "description": "`sha256:` and the hash of its text; what clients send as `documentId`.",
            },
            "name": TEXT,
            "bytes": COUNT,
            "created_at": TIME,
            "created_by": TEXT,
            "text": TEXT,
        },
        optional=("text",),
    ),
    "DocumentPage": object_of({"items": {"type": "array", "items": ref("Document")}, "cursor": TEXT_OR_NULL}),
}
