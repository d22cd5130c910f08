"""The routes of `/v1/access/documents`, which manage a tenant's trusted GraphQL documents.

Clients refer to these documents by id, and some tokens may run no others.
"""

from __future__ import annotations

import time
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import (
    CREATE_PROBLEMS,
    Json,
)
from node.api.requests.query_parameters import Cursor, Limit
from node.api.router import Route
from node.api.signatures import Response
from node.authorization.permissions import Permission
from node.errors import Problem, RequestInvalid
from node.features.graphql.api_bridge import GraphqlApiBridge
from node.features.graphql.background import GraphqlJobLimit
from node.features.graphql.queries import (
    DeleteDocumentMutation,
    GetDocument,
    ListDocuments,
    PutDocumentMutation,
)
from node.features.graphql.resolver.messages import GraphqlJob, JobDone
from node.features.graphql.state import PREFIX, TrustedDocument, id_of
from node.schema.json_fields import Count, Doc, Envelope, OmitIfNone, Timestamp, from_fields, schema_name
from node.schema.pages import Page


class DocumentBody(Struct, frozen=True, forbid_unknown_fields=True):
    """`POST /v1/access/documents`: `text` contains the operations and their fragments. `name` is a display name. With
    `dry_run`, the document is validated but not stored.
    """

    text: str
    name: Annotated[str, Meta(max_length=200)] = ""
    dry_run: bool = False


@schema_name("Document")
class Document(Struct, frozen=True, kw_only=True):
    """A trusted document. Only a request for one document returns its `text`."""

    id: Annotated[
        str, Doc("`sha256:` followed by the hash of the document's text. Clients send it as `documentId`.")
    ]
    name: str
    bytes: Count
    created_at: Timestamp
    created_by: str
    text: OmitIfNone[str] = None


DocumentPage = Annotated[Page[Document], Envelope("DocumentPage", "items")]


def normalize_document_id(id: str) -> str:
    """Return the id in lowercase with its `sha256:` prefix, which clients may omit."""
    return PREFIX + id[:100].lower().removeprefix(PREFIX)


@Route(
    "POST /v1/access/documents",
    "putDocument",
    Permission.ACCESS,
    statuses=(200, 201),
    tag="access control",
    problems=CREATE_PROBLEMS,
)
async def put_document(call: Call, body: DocumentBody) -> Response[Document]:
    """Add a trusted GraphQL document; its id is the SHA-256 hash of its exact text."""
    with call.home.singleton(GraphqlJobLimit).admit(call.caller.subject):
        checked = await GraphqlApiBridge(call).resolve(GraphqlJob(text=body.text, mode="check"))
    assert isinstance(checked, JobDone), "nothing is followed"
    if errors := checked.results[0].errors:
        problems = [_problem(each) for each in msgspec.json.decode(errors)]
        raise RequestInvalid(problems[0].message, code="document_invalid", problems=problems)
    if body.dry_run:
        found, is_new = TrustedDocument(body.text, body.name, time.time(), call.caller.subject), False
    else:
        found, is_new = await call.call_leader(PutDocumentMutation(call.caller.tenant, body.text, body.name))
    document = from_fields(Document, found, id=id_of(body.text), bytes=found.size, text=None)
    return Response(document, status=201 if is_new else 200)


def _problem(error: Json) -> Problem:
    where = "".join(
        f"line {each['line']}, column {each['column']}: " for each in error.get("locations", ())[:1]
    )
    return Problem("text", where + error["message"], error["extensions"]["code"])


@Route(
    "GET /v1/access/documents",
    "listDocuments",
    Permission.ACCESS,
    tag="access control",
    problems=(400, 409, 503),
    is_dry_run=True,
)
async def list_documents(call: Call, *, limit: Limit = 100, cursor: Cursor = None) -> DocumentPage:
    """List the tenant's trusted documents, ordered by id."""
    found = await call.call_leader(ListDocuments(call.caller.tenant, (cursor or "")[:100], limit + 1))
    items = [from_fields(Document, each.document, id=each.id, bytes=each.size, text=None) for each in found]
    return Page(items[:limit], items[limit - 1].id if len(items) > limit else None)


@Route(
    "GET /v1/access/documents/{id}",
    "getDocument",
    Permission.ACCESS,
    tag="access control",
    problems=(400, 404, 409, 503),
    is_dry_run=True,
)
async def get_document(call: Call) -> Document:
    """Get a trusted document, including its text."""
    call.query()
    id = normalize_document_id(call.parameters["id"])
    found = await call.call_leader(GetDocument(call.caller.tenant, id))
    return from_fields(Document, found, id=id, bytes=found.size)


@Route(
    "DELETE /v1/access/documents/{id}",
    "deleteDocument",
    Permission.ACCESS,
    tag="access control",
    problems=(404, 409, 429, 503, 507),
)
async def delete_document(call: Call) -> None:
    """Delete a trusted document; its subscriptions end for tokens that are limited to trusted documents."""
    await call.call_leader(
        DeleteDocumentMutation(call.caller.tenant, normalize_document_id(call.parameters["id"]))
    )
