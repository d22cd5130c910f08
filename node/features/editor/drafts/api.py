"""The /v1/drafts routes for unsaved workflows. A draft affects nothing that runs, so it needs no approval."""

from __future__ import annotations

import re
import secrets
from typing import Annotated, Any, Final

from msgspec import Meta, Raw, Struct, field
from msgspec import json as msgspec_json

from node.api.openapi.schema import (
    COUNT,
    CREATE_PROBLEMS,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    Json,
    object_of,
    query,
    ref,
)
from node.api.requests.bodies import AnyValue, WorkflowId, WorkflowObject
from node.api.responses.problems import invalid_query, invalid_value
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import CHECKED_ON_LOOKUP, Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.caller import person_of
from node.errors import TooLarge
from node.features.editor.drafts.content import DraftContent, unpack_draft
from node.features.editor.drafts.queries import (
    DiscardDraftMutation,
    DraftView,
    GetDraft,
    ListDrafts,
    PutDraftMutation,
)

TAG: Final = "drafts"
TAG_ABOUT: Final = "Drawings that are not saved yet"

draft_bytes_max: Final = 1024 * 1024
revisions_max: Final = 20
_WORD: Final = r"[A-Za-z0-9_-]{1,64}"
_WORD_TEXT: Final = "1 to 64 letters, digits, `-` and `_`"

Revision = Annotated[str, Meta(pattern=rf"^{_WORD}$(?!\n)")]


class DraftBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `PUT /v1/drafts/{id}`.

    - `workflow`: the workflow, which may have errors.
    - `workflow_id`, `version`: the registered workflow that the draft is based on.
    - `history`: the editor's undo and redo history.
    - `revision`: an ID that the client chooses for this state of the draft.
    - `replaces`: save only if the draft has one of these revisions, or does not exist yet.
    """

    workflow: WorkflowObject
    workflow_id: WorkflowId | None = None
    version: Annotated[int, Meta(ge=1, le=1 << 53)] | None = None
    history: AnyValue = field(default_factory=lambda: Raw(b"null"))
    revision: Revision | None = None
    replaces: Annotated[list[Revision], Meta(max_length=revisions_max)] | None = None


@Route(
    "GET /v1/drafts",
    "listDrafts",
    Permission.WRITE,
    {200: "Drafts"},
    parameters=(query("workflow", TEXT, "Everybody's drafts of this workflow, instead of one's own."),),
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_dry_run=True,
)
async def list_drafts(call: Call) -> AnyReply:
    """List the caller's drafts, most recently changed first."""
    person = person_of(call.caller.subject)
    found = await call.call_leader(ListDrafts(call.caller.tenant, person, call.query().get("workflow", "")))
    drafts = [_draft_object(view, person) for view in found.drafts]
    return Reply(as_json({"drafts": drafts, "discarded": found.discarded}))


@Route(
    "GET /v1/drafts/{id}",
    "getDraft",
    Permission.WRITE,
    {200: "Draft"},
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_dry_run=True,
)
async def get_draft(call: Call) -> AnyReply:
    """Get a draft with its workflow. Another user's draft omits pinned values and history."""
    call.query()
    person = person_of(call.caller.subject)
    found = await call.call_leader(GetDraft(call.caller.tenant, person, _draft_id(call)))

    def read() -> DraftContent:
        content = unpack_draft(found.content)
        return content if found.view.person == person else content.without_private_data()

    content = await call.server.decode(found.view.about.size, read)
    head = msgspec_json.encode(_draft_object(found.view, person))[:-1]
    return Reply(b'%b,"workflow":%b,"history":%b}\n' % (head, content.workflow, content.history))


@Route(
    "PUT /v1/drafts/{id}",
    "putDraft",
    Permission.WRITE,
    {200: "Draft"},
    body=DraftBody,
    problems=CREATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    is_dry_run=True,
)
async def put_draft(call: Call) -> AnyReply:
    """Save a draft of up to 1 MiB. It is retained for 30 days after its last change."""
    id, fields = _draft_id(call), await call.read(DraftBody)
    if (fields.workflow_id is None) != (fields.version is None):
        raise invalid_value("version", "goes with `workflow_id`: give both, or neither for a new workflow")
    content = DraftContent(bytes(fields.workflow), bytes(fields.history))
    if content.size > draft_bytes_max:
        raise TooLarge(
            f"the draft has {content.size} bytes and may have {draft_bytes_max} (limit: draft_bytes_max); "
            "pinned values take most, as a rule"
        )
    about, value = await call.server.decode(
        content.size,
        lambda: (content.summarize(fields.workflow_id or "", fields.version or 0), content.pack()),
    )
    person, revision = person_of(call.caller.subject), fields.revision or secrets.token_hex(8)
    view = await call.call_leader(
        PutDraftMutation(call.caller.tenant, person, id, revision, fields.replaces, about, value)
    )
    return Reply(as_json(_draft_object(view, person)))


@Route(
    "DELETE /v1/drafts/{id}",
    "discardDraft",
    Permission.WRITE,
    {204: None},
    parameters=(query("revisions", TEXT, "Only while it has one of these, with commas between them."),),
    problems=(400, 404, 409, 429, 503, 507),
    resource=CHECKED_ON_LOOKUP,
    is_dry_run=True,
)
async def discard_draft(call: Call) -> AnyReply:
    """Discard one of the caller's own drafts."""
    text = call.query().get("revisions")
    if text is not None and not re.fullmatch(rf"{_WORD}(,{_WORD}){{0,{revisions_max - 1}}}", text):
        raise invalid_query("revisions", f"takes 1 to {revisions_max} revisions, each of {_WORD_TEXT}")
    revisions = None if text is None else text.split(",")
    await call.call_leader(
        DiscardDraftMutation(call.caller.tenant, person_of(call.caller.subject), _draft_id(call), revisions)
    )
    return Reply(b"", status=204, content_type="")


def _draft_id(call: Call) -> str:
    if not re.fullmatch(_WORD, call.parameters["id"]):
        raise invalid_value("id", f"the id of a draft has {_WORD_TEXT}")
    return call.parameters["id"]


def _draft_object(view: DraftView, person: str) -> dict[str, Any]:
    about = view.about
    return {
        "id": view.id,
        "by": view.person,
        "mine": view.person == person,
        "workflow_id": about.workflow_id or None,
        "version": about.version or None,
        "name": about.name,
        "steps_total": about.steps_total,
        "bytes": about.size,
        "revision": view.revision,
        "changed_at": time_text(view.changed_at),
        "until": time_text(view.until),
    }


SCHEMAS: Final[dict[str, Json]] = {
    "Draft": object_of(
        {
            "id": TEXT,
            "by": {"type": "string", "description": "Whose it is: `person` of `GET /v1/whoami`."},
            "mine": {"type": "boolean"},
            "workflow_id": TEXT_OR_NULL,
            "version": {"type": ["integer", "null"], "description": "The one that it was begun from."},
            "name": TEXT,
            "steps_total": COUNT,
            "bytes": COUNT,
            "revision": TEXT,
            "changed_at": TIME,
            "until": TIME,
            "workflow": {"description": "The drawing; only in the answer to `GET` of one draft."},
            "history": {"description": "As it was sent; likewise."},
        },
        optional=("workflow", "history"),
    ),
    "Drafts": object_of(
        {
            "drafts": {"type": "array", "items": ref("Draft")},
            "discarded": {
                "type": "array",
                "items": TEXT,
                "description": "Ids of the caller's drafts that were saved or discarded lately.",
            },
        }
    ),
}
