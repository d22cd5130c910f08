"""What is asked about drafts: `/v1/drafts`.

A draft of a registered workflow is there for all who may write it; one of a new workflow for its person alone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.questions import Change, Question
from node.errors import NotFound
from node.features.drafts import state
from node.features.drafts.state import DRAFTS, DraftAbout, KeptDraft
from node.rights.judge import SOME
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
    about: DraftAbout


class DraftList(Struct, frozen=True, array_like=True):
    """The one that was changed last is the first. `discarded`: ids of those that the person has had."""

    drafts: list[DraftView]
    discarded: list[str]


class WholeDraft(Struct, frozen=True, array_like=True):
    """With what is drawn."""

    view: DraftView
    content: Value


class ListDrafts(Question[DraftList], frozen=True, tag=1):
    """Those of a person; with `workflow_id` everybody's of that workflow."""

    method = "engine.drafts"
    asked_by = "any node"
    tenant: str
    person: str
    workflow_id: str = ""

    async def answer(self, leader: Coordinator) -> DraftList:
        _check(leader, self.workflow_id)
        sees = leader.rights.sees()
        found = DraftList([], [])
        for id, draft in DRAFTS.of(leader.state).of_tenant(self.tenant).items():
            workflow_id, is_own = draft.about.workflow_id, draft.person == self.person
            is_wanted = workflow_id == self.workflow_id if self.workflow_id else is_own
            if not is_wanted or _is_over(leader, draft) or (workflow_id and sees and not sees(workflow_id)):
                continue
            if draft.content:
                found.drafts.append(_view(leader, id, draft))
            elif is_own:
                found.discarded.append(id)
        found.drafts.sort(key=lambda view: (-view.changed_at, view.id))
        found.discarded.sort()
        return found


class GetDraft(Question[WholeDraft], frozen=True, tag=2):
    """Raises NotFound."""

    method = "engine.drafts"
    asked_by = "any node"
    tenant: str
    person: str
    id: str

    async def answer(self, leader: Coordinator) -> WholeDraft:
        draft = _seen(leader, self.tenant, self.person, self.id)
        return WholeDraft(_view(leader, self.id, draft), draft.content)


class PutDraft(Change[DraftView], frozen=True, tag=163):
    """Raises Conflict, Overloaded."""

    asked_by = "any node"
    is_remembered = False
    tenant: str
    person: str
    id: str
    revision: str
    replaces: list[str] | None
    about: DraftAbout
    content: Value

    async def answer(self, leader: Coordinator, in_doubt: bool) -> DraftView:
        _check(leader, self.about.workflow_id)
        command = state.PutDraft(
            self.tenant, self.id, self.person, self.revision, self.replaces, self.about, self.content
        )
        return _view(leader, self.id, await leader.propose(command, size=len(self.content)))


class DiscardDraft(Change[None], frozen=True, tag=164):
    """Raises NotFound, Conflict."""

    asked_by = "any node"
    tenant: str
    person: str
    id: str
    revisions: list[str] | None = None

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        try:
            _seen(leader, self.tenant, self.person, self.id)
        except NotFound:
            if in_doubt:
                return
            raise
        await leader.propose(state.DiscardDraft(self.tenant, self.id, self.person, self.revisions))


def _check(leader: Coordinator, workflow_id: str) -> None:
    if workflow_id:
        leader.rights.check_workflow(workflow_id)
    else:
        leader.rights.check(SOME)


def _seen(leader: Coordinator, tenant: str, person: str, id: str) -> KeptDraft:
    """What is hidden is answered like what never was."""
    draft, sees = DRAFTS.of(leader.state).get((tenant, id)), leader.rights.sees()
    if draft is not None and draft.content and not _is_over(leader, draft):
        workflow_id = draft.about.workflow_id
        if workflow_id and (sees is None or sees(workflow_id)):
            return draft
        if not workflow_id and draft.person == person:
            _check(leader, "")
            return draft
    raise NotFound(f"there is no draft {id}; `thaiyyal-node drafts list` (`GET /v1/drafts`) has yours")


def _is_over(leader: Coordinator, draft: KeptDraft) -> bool:
    return draft.is_over(leader.cluster_clock.now(), leader.state.limits.drafts)


def _view(leader: Coordinator, id: str, draft: KeptDraft) -> DraftView:
    until = draft.changed_at + leader.state.limits.drafts.keep_s
    return DraftView(id, draft.person, draft.revision, draft.changed_at, until, draft.about)
