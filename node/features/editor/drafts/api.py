"""The /v1/drafts routes for unsaved workflows. A draft affects nothing that runs, so it needs no approval."""

from __future__ import annotations

import re
import secrets
from typing import Annotated, Final

from msgspec import Meta, Raw, Struct, field

from node.api.call import Call
from node.api.openapi.schema import (
    CREATE_PROBLEMS,
)
from node.api.requests.bodies import AnyValue, WorkflowId, WorkflowObject
from node.api.requests.query_parameters import Parse
from node.api.responses.problems import invalid_value
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.caller import person_of
from node.authorization.permissions import Permission
from node.errors import TooLarge
from node.features.editor.drafts.content import DraftContent, unpack_draft
from node.features.editor.drafts.queries import (
    DiscardDraftMutation,
    DraftView,
    GetDraft,
    ListDrafts,
    PutDraftMutation,
)
from node.schema.json_fields import Count, Doc, NullIfEmpty, OmitIfNone, Timestamp, from_fields, schema_name

TAG: Final = "drafts"
TAG_ABOUT: Final = "Unsaved workflow drafts"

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


@schema_name("Draft")
class Draft(Struct, frozen=True, kw_only=True):
    """A draft as one caller sees it."""

    id: str
    by: Annotated[str, Doc("The draft's owner, as `person` in `GET /v1/whoami`.")]
    mine: bool
    workflow_id: NullIfEmpty[str]
    version: Annotated[NullIfEmpty[int], Doc("The workflow version that the draft is based on.")]
    name: str
    steps_total: Count
    bytes: Count
    revision: str
    changed_at: Timestamp
    until: Timestamp
    workflow: Annotated[
        OmitIfNone[Raw], Doc("The workflow definition. Included only when a single draft is requested.")
    ] = None
    history: Annotated[
        OmitIfNone[Raw],
        Doc("The edit history, as it was sent. Included only when a single draft is requested."),
    ] = None

    @classmethod
    def of(cls, view: DraftView, person: str, **content: Raw) -> Draft:
        """Convert the leader's view for the caller `person`."""
        return from_fields(
            cls,
            view.about,
            view,
            by=view.person,
            mine=view.person == person,
            bytes=view.about.size,
            **content,
        )


class Drafts(Struct, frozen=True, kw_only=True):
    """Drafts, most recently changed first."""

    drafts: list[Draft]
    discarded: Annotated[list[str], Doc("Ids of the caller's drafts that were recently saved or discarded.")]


@Route(
    "GET /v1/drafts",
    "listDrafts",
    Permission.WRITE,
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_dry_run=True,
)
async def list_drafts(
    call: Call,
    *,
    workflow: Annotated[
        str, Doc("List everyone's drafts of this workflow instead of the caller's own drafts.")
    ] = "",
) -> Drafts:
    """List the caller's drafts, most recently changed first."""
    person = person_of(call.caller.subject)
    found = await call.call_leader(ListDrafts(call.caller.tenant, person, workflow))
    return Drafts(drafts=[Draft.of(view, person) for view in found.drafts], discarded=found.discarded)


@Route(
    "GET /v1/drafts/{id}",
    "getDraft",
    Permission.WRITE,
    problems=(400, 404, 503),
    resource=CHECKED_ON_LOOKUP,
    is_dry_run=True,
)
async def get_draft(call: Call) -> Draft:
    """Get a draft with its workflow. Another user's draft omits pinned values and history."""
    call.query()
    person = person_of(call.caller.subject)
    found = await call.call_leader(GetDraft(call.caller.tenant, person, _draft_id(call)))

    def read() -> DraftContent:
        content = unpack_draft(found.content)
        return content if found.view.person == person else content.without_private_data()

    content = await call.server.bodies.decode(found.view.about.size, read)
    return Draft.of(found.view, person, workflow=Raw(content.workflow), history=Raw(content.history))


@Route(
    "PUT /v1/drafts/{id}",
    "putDraft",
    Permission.WRITE,
    problems=CREATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    is_dry_run=True,
)
async def put_draft(call: Call, body: DraftBody) -> Draft:
    """Save a draft of up to 1 MiB. It is retained for 30 days after its last change."""
    id = _draft_id(call)
    if (body.workflow_id is None) != (body.version is None):
        raise invalid_value(
            "version", "must be used with `workflow_id`: provide both, or neither for a new workflow"
        )
    content = DraftContent(bytes(body.workflow), bytes(body.history))
    if content.size > draft_bytes_max:
        raise TooLarge(
            f"the draft is {content.size} bytes, but the maximum is {draft_bytes_max} (limit: "
            "draft_bytes_max); pinned values usually take the most space"
        )
    about, value = await call.server.bodies.decode(
        content.size,
        lambda: (content.summarize(body.workflow_id or "", body.version or 0), content.pack()),
    )
    person, revision = person_of(call.caller.subject), body.revision or secrets.token_hex(8)
    view = await call.call_leader(
        PutDraftMutation(call.caller.tenant, person, id, revision, body.replaces, about, value)
    )
    return Draft.of(view, person)


def _parse_revisions(text: str) -> list[str]:
    if not re.fullmatch(rf"{_WORD}(,{_WORD}){{0,{revisions_max - 1}}}", text):
        raise ValueError(f"must list 1 to {revisions_max} revisions, each of {_WORD_TEXT}")
    return text.split(",")


@Route(
    "DELETE /v1/drafts/{id}",
    "discardDraft",
    Permission.WRITE,
    problems=(400, 404, 409, 429, 503, 507),
    resource=CHECKED_ON_LOOKUP,
    is_dry_run=True,
)
async def discard_draft(
    call: Call,
    *,
    revisions: Annotated[
        list[str] | None,
        Parse(_parse_revisions),
        Doc("Discard the draft only if it has one of these revisions (comma-separated)."),
    ] = None,
) -> None:
    """Discard one of the caller's own drafts."""
    await call.call_leader(
        DiscardDraftMutation(call.caller.tenant, person_of(call.caller.subject), _draft_id(call), revisions)
    )


def _draft_id(call: Call) -> str:
    if not re.fullmatch(_WORD, call.parameters["id"]):
        raise invalid_value("id", f"a draft id must have {_WORD_TEXT}")
    return call.parameters["id"]
