"""Leader queries and mutations for `/v1/drafts`.

A draft of a registered workflow is visible to everyone who may write that workflow. A draft of a new workflow is
visible only to its author.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.authorization.evaluator import SOME
from node.cluster.rpc.queries import Mutation, Query
from node.errors import NotFound
from node.features.editor.drafts import state
from node.features.editor.drafts.state import DRAFTS, DraftSummary, StoredDraft
from node.values.fields import Value

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class DraftView(Struct, frozen=True, array_like=True):
    """A draft's metadata, without its content."""

    id: str
    person: str
    revision: str
    changed_at: float
    until: float
    about: DraftSummary


class DraftList(Struct, frozen=True, array_like=True):
    """Drafts, most recently changed first. `discarded` has the IDs of the user's discarded drafts."""

    drafts: list[DraftView]
    discarded: list[str]


class DraftWithContent(Struct, frozen=True, array_like=True):
    """A draft's metadata and packed content."""

    view: DraftView
    content: Value


class ListDrafts(Query[DraftList], frozen=True, tag=1):
    """Lists a user's drafts or, with `workflow_id`, all users' drafts of that workflow."""

    method = "engine.drafts"
    allowed_callers = "any node"
    tenant: str
    person: str
    workflow_id: str = ""

    async def execute(self, leader: Coordinator) -> DraftList:
        _check_access(leader, self.workflow_id)
        sees = leader.authorizer.visibility_filter()
        found = DraftList([], [])
        for id, draft in DRAFTS.of(leader.state).of_tenant(self.tenant).items():
            workflow_id, is_own = draft.about.workflow_id, draft.person == self.person
            is_wanted = workflow_id == self.workflow_id if self.workflow_id else is_own
            if (
                not is_wanted
                or _is_expired(leader, draft)
                or (workflow_id and sees and not sees(workflow_id))
            ):
                continue
            if draft.content:
                found.drafts.append(_view(leader, id, draft))
            elif is_own:
                found.discarded.append(id)
        found.drafts.sort(key=lambda view: (-view.changed_at, view.id))
        found.discarded.sort()
        return found


class GetDraft(Query[DraftWithContent], frozen=True, tag=2):
    """Returns a draft with its content. Raises `NotFound`."""

    method = "engine.drafts"
    allowed_callers = "any node"
    tenant: str
    person: str
    id: str

    async def execute(self, leader: Coordinator) -> DraftWithContent:
        draft = _visible_draft(leader, self.tenant, self.person, self.id)
        return DraftWithContent(_view(leader, self.id, draft), draft.content)


class PutDraftMutation(Mutation[DraftView], frozen=True, tag=163):
    """Saves a draft. Raises `Conflict` or `Overloaded`."""

    allowed_callers = "any node"
    is_remembered = False
    tenant: str
    person: str
    id: str
    revision: str
    replaces: list[str] | None
    about: DraftSummary
    content: Value

    async def execute(self, leader: Coordinator, in_doubt: bool) -> DraftView:
        _check_access(leader, self.about.workflow_id)
        command = state.PutDraft(
            self.tenant, self.id, self.person, self.revision, self.replaces, self.about, self.content
        )
        return _view(leader, self.id, await leader.commands.propose(command, size=len(self.content)))


class DiscardDraftMutation(Mutation[None], frozen=True, tag=164):
    """Discards a draft. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    tenant: str
    person: str
    id: str
    revisions: list[str] | None = None

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            _visible_draft(leader, self.tenant, self.person, self.id)
        except NotFound:
            if in_doubt:
                return
            raise
        await leader.commands.propose(state.DiscardDraft(self.tenant, self.id, self.person, self.revisions))


def _check_access(leader: Coordinator, workflow_id: str) -> None:
    if workflow_id:
        leader.authorizer.check_workflow(workflow_id)
    else:
        leader.authorizer.check(SOME)


def _visible_draft(leader: Coordinator, tenant: str, person: str, id: str) -> StoredDraft:
    """Return the draft, or raise the same `NotFound` whether it is hidden or does not exist."""
    draft, sees = DRAFTS.of(leader.state).get((tenant, id)), leader.authorizer.visibility_filter()
    if draft is not None and draft.content and not _is_expired(leader, draft):
        workflow_id = draft.about.workflow_id
        if workflow_id and (sees is None or sees(workflow_id)):
            return draft
        if not workflow_id and draft.person == person:
            _check_access(leader, "")
            return draft
    raise NotFound(
        f"there is no draft {id}; `thaiyyal-node workflows drafts list` (`GET /v1/drafts`) lists your drafts"
    )


def _is_expired(leader: Coordinator, draft: StoredDraft) -> bool:
    return draft.is_expired(leader.cluster_clock.now(), leader.state.limits.drafts)


def _view(leader: Coordinator, id: str, draft: StoredDraft) -> DraftView:
    until = draft.changed_at + leader.state.limits.drafts.keep_s
    return DraftView(id, draft.person, draft.revision, draft.changed_at, until, draft.about)
