"""What nodes ask the leader about labels and releases."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from node.cluster.questions import Change, OnceKey, Question
from node.coordinator.engine import Compatibility
from node.coordinator.leader.callers import compatibility
from node.coordinator.leader.canary import verdict_to_propose
from node.coordinator.leader.registry import registered
from node.coordinator.leader.releasing import Asked as Asked
from node.coordinator.leader.releasing import LabelMove, payload_of
from node.coordinator.leader.version_nodes import Use, use_of
from node.coordinator.run import judge
from node.coordinator.run.commands import releases as state
from node.coordinator.state.releases import Release, Tally, Terms
from node.coordinator.state.workflows import Label, Move, Workflow
from node.errors import Conflict
from node.tenants import key_of, own_tenant
from node.values.fields import Plain
from thaiyyal.names import LIVE, Pin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ReleaseView(Struct, frozen=True, array_like=True):
    """`old` is what the new version is compared with; `earlier` of its judged ones are from before the release."""

    release: Release
    old: Tally
    new: Tally
    earlier: int
    waits_for: str


class LabelsView(Struct, frozen=True, array_like=True):
    """The labels of a workflow, and how they came there. `compatibility`: of a move that was just made."""

    id: str
    newest: int
    labels: dict[str, Label]
    moves: list[Move]
    release: ReleaseView | None
    compatibility: Compatibility | None = None


class GetLabels(Question[LabelsView], frozen=True, tag=1):
    """Raises NotFound."""

    method = "engine.releases"
    asked_by = "any node"
    is_near = True
    workflow_id: str

    async def answer(self, leader: Coordinator) -> LabelsView:
        leader.rights.check_workflow(self.workflow_id)
        return _view(leader, self.workflow_id, registered(leader.state, own_tenant(), self.workflow_id))


class GetUse(Question[Use], frozen=True, tag=2):
    """Raises NotFound."""

    method = "engine.releases"
    asked_by = "any node"
    is_near = True
    workflow_id: str

    async def answer(self, leader: Coordinator) -> Use:
        leader.rights.check_workflow(self.workflow_id)
        return await use_of(leader, own_tenant(), self.workflow_id)


class GetCompatibility(Question[Compatibility], frozen=True, tag=3):
    """Of `payload`, or else of `version`, in the place of `against`. Callers are those of that label; for a number
    those of `live`. Raises NotFound."""

    method = "engine.releases"
    asked_by = "any node"
    workflow_id: str
    payload: Plain
    version: Pin
    against: Pin

    async def answer(self, leader: Coordinator) -> Compatibility:
        id = self.workflow_id
        leader.rights.check_workflow(id)
        label = self.against if isinstance(self.against, str) else LIVE
        after = self.payload or payload_of(leader, id, self.version)
        return await compatibility(
            leader, own_tenant(), id, label, before=payload_of(leader, id, self.against), after=after
        )


class SetLabel(Change[LabelsView], frozen=True, tag=301):
    """`version` 0: it goes. Raises NotFound, Conflict, and without `force` RequestInvalid where callers break."""

    asked_by = "any node"
    asked: Asked
    version: int | str
    force: bool
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        move = LabelMove(leader, self.asked, self.key, to=self.version)
        command = state.SetLabel(*move.head, move.to)
        if not move.is_due(command):
            return _view(leader, command.id, move.workflow)
        return await _made(leader, move, command, await move.compatibility(command, force=self.force))


class BeginRelease(Change[LabelsView], frozen=True, tag=302):
    """Raises as SetLabel."""

    asked_by = "any node"
    asked: Asked
    version: int | str
    terms: Terms
    force: bool
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        move = LabelMove(leader, self.asked, self.key, to=self.version)
        command = state.BeginRelease(*move.head, move.to, self.terms, Tally())
        if command.seen_at == move.workflow.seen_at(command.label):
            command = replace(command, seen_at=command.found_at(move.workflow))
        if not move.is_due(command):
            return _view(leader, command.id, move.workflow)
        earlier, found = await move.prepared(command, force=self.force)
        return await _made(leader, move, replace(command, earlier=earlier), found)


class SteerRelease(Change[LabelsView], frozen=True, tag=303):
    """Whichever label it is of. Raises NotFound, Conflict."""

    asked_by = "any node"
    asked: Asked
    hold: bool
    seen_move: int | None
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        workflow = leader.state.workflows.get(key_of(own_tenant(), self.asked.workflow_id))
        release = workflow.running if workflow is not None else None
        asked = self.asked if release is None else replace(self.asked, label=release.label)
        move = LabelMove(leader, asked, self.key, to=0 if release is None or self.hold else release.new)
        seen_move = move.workflow.moved if self.seen_move is None else self.seen_move
        command = state.SteerRelease(*move.head, self.hold, seen_move)
        return (
            await _made(leader, move, command)
            if move.is_due(command)
            else _view(leader, command.id, move.workflow)
        )


class RollBack(Change[LabelsView], frozen=True, tag=304):
    """Neither callers nor nodes keep it back. Raises NotFound, Conflict."""

    asked_by = "any node"
    asked: Asked
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        move = LabelMove(leader, self.asked, self.key, to=0)
        command = state.RollBack(*move.head)
        if not move.is_due(command):
            return _view(leader, command.id, move.workflow)
        last = next((each for each in reversed(move.workflow.moves) if each.label == command.label), None)
        is_back = last is not None and (
            last.action in ("rollback", judge.TURN_BACK)
            or (last.new < last.old and last.action != judge.COMPLETE)
        )
        if is_back and self.asked.seen_at is None and move.workflow.release_of(command.label) is None:
            raise Conflict(
                f"{command.id}@{command.label} has gone back to version {command.seen_at} already: to leave that "
                f"too, say --from {command.seen_at} (`if_version`)"
            )
        return await _made(leader, move, command)


async def _made(
    leader: Coordinator, move: LabelMove, command: state.Moving, found: Compatibility | None = None
) -> LabelsView:
    await move.make(command)
    return replace(_view(leader, command.id, move.workflow), compatibility=found)


def _view(leader: Coordinator, workflow_id: str, workflow: Workflow) -> LabelsView:
    release, key, view = workflow.release, key_of(own_tenant(), workflow_id), None
    if release is not None:
        during, new = judge.counted(leader.state, key, release)
        old, waits_for = judge.compared_with(release, during), ""
        if not release.ended_at:
            action, why = verdict_to_propose(leader.state, key, release, leader.cluster_clock.now())
            waits_for = "its next move, which is due" if action else why
        view = ReleaseView(release, old, new, old.judged - during.judged, waits_for)
    return LabelsView(
        workflow_id, workflow.versions[-1].version, dict(workflow.pointers), list(workflow.moves), view
    )
