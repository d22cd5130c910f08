"""What is asked about drafts: `/v1/drafts`.

A draft of a registered workflow is there for all who may write it; one of a new workflow for its person alone.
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
    """Without what is drawn."""

    id: str
    person: str
    revision: str
    changed_at: float
    until: float
    about: DraftSummary


class DraftList(Struct, frozen=True, array_like=True):
    """The one that was changed last is the first. `discarded`: ids of those that the person has had."""

    drafts: list[DraftView]
    discarded: list[str]


class DraftWithContent(Struct, frozen=True, array_like=True):
    """With what is drawn."""

    view: DraftView
    content: Value


class ListDrafts(Query[DraftList], frozen=True, tag=1):
    """Those of a person; with `workflow_id` everybody's of that workflow."""

    method = "engine.drafts"
    asked_by = "any node"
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
    """Raises NotFound."""

    method = "engine.drafts"
    asked_by = "any node"
    tenant: str
    person: str
    id: str

    async def execute(self, leader: Coordinator) -> DraftWithContent:
        draft = _visible_draft(leader, self.tenant, self.person, self.id)
        return DraftWithContent(_view(leader, self.id, draft), draft.content)


class PutDraftMutation(Mutation[DraftView], frozen=True, tag=163):
    """Raises Conflict, Overloaded."""

    asked_by = "any node"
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
        return _view(leader, self.id, await leader.propose(command, size=len(self.content)))


class DiscardDraftMutation(Mutation[None], frozen=True, tag=164):
    """Raises NotFound, Conflict."""

    asked_by = "any node"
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
        await leader.propose(state.DiscardDraft(self.tenant, self.id, self.person, self.revisions))


def _check_access(leader: Coordinator, workflow_id: str) -> None:
    if workflow_id:
        leader.authorizer.check_workflow(workflow_id)
    else:
        leader.authorizer.check(SOME)


def _visible_draft(leader: Coordinator, tenant: str, person: str, id: str) -> StoredDraft:
    """What is hidden is answered like what never was."""
    draft, sees = DRAFTS.of(leader.state).get((tenant, id)), leader.authorizer.visibility_filter()
    if draft is not None and draft.content and not _is_expired(leader, draft):
        workflow_id = draft.about.workflow_id
        if workflow_id and (sees is None or sees(workflow_id)):
            return draft
        if not workflow_id and draft.person == person:
            _check_access(leader, "")
            return draft
    raise NotFound(f"there is no draft {id}; `thaiyyal-node drafts list` (`GET /v1/drafts`) has yours")


def _is_expired(leader: Coordinator, draft: StoredDraft) -> bool:
    return draft.is_expired(leader.cluster_clock.now(), leader.state.limits.drafts)


def _view(leader: Coordinator, id: str, draft: StoredDraft) -> DraftView:
    until = draft.changed_at + leader.state.limits.drafts.keep_s
    return DraftView(id, draft.person, draft.revision, draft.changed_at, until, draft.about)
