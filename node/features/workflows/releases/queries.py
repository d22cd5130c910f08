"""Leader queries and mutations for labels and releases."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.tenants import key_of, own_tenant
from node.cluster.rpc.queries import Mutation, OnceKey, Query
from node.coordinator.engine import Compatibility
from node.coordinator.leader.versions.node_requirements import WorkflowNodeUsage, node_usage_of
from node.coordinator.leader.versions.registry import find_registered
from node.coordinator.state.resources.releases import CanaryRelease, OutcomeTally, ReleaseTerms
from node.coordinator.state.resources.workflows import LabelHistoryEntry, StoredWorkflow, VersionLabel
from node.errors import Conflict
from node.features.workflows.releases import canary_analysis, state
from node.features.workflows.releases.label_moves import LabelMove, version_payload
from node.features.workflows.releases.label_moves import LabelMoveRequest as LabelMoveRequest
from node.features.workflows.releases.verdict_proposal import verdict_to_propose
from node.values.fields import Plain
from thaiyyal.api.workflows.names import LIVE, VersionPin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class ReleaseView(Struct, frozen=True, array_like=True):
    """A release and the counts of both versions.

    `old` is the baseline. `earlier` is how many of its evaluated executions are from before the release.
    """

    release: CanaryRelease
    old: OutcomeTally
    new: OutcomeTally
    earlier: int
    waits_for: str


class LabelsView(Struct, frozen=True, array_like=True):
    """A workflow's labels and their history. `compatibility` is set for a move that was just made."""

    id: str
    newest: int
    labels: dict[str, VersionLabel]
    moves: list[LabelHistoryEntry]
    release: ReleaseView | None
    compatibility: Compatibility | None = None


class GetLabels(Query[LabelsView], frozen=True, tag=1):
    """Returns the labels of a workflow. Raises `NotFound`."""

    method = "engine.releases"
    allowed_callers = "any node"
    allows_local_read = True
    workflow_id: str

    async def execute(self, leader: Coordinator) -> LabelsView:
        leader.authorizer.check_workflow(self.workflow_id)
        return _view(leader, self.workflow_id, find_registered(leader.state, own_tenant(), self.workflow_id))


class GetVersionUsage(Query[WorkflowNodeUsage], frozen=True, tag=2):
    """Returns the versions and node labels that a workflow still uses. Raises `NotFound`."""

    method = "engine.releases"
    allowed_callers = "any node"
    allows_local_read = True
    workflow_id: str

    async def execute(self, leader: Coordinator) -> WorkflowNodeUsage:
        leader.authorizer.check_workflow(self.workflow_id)
        return await node_usage_of(leader, own_tenant(), self.workflow_id)


class GetCompatibility(Query[Compatibility], frozen=True, tag=3):
    """Checks `payload`, or else `version`, as a replacement for `against`. Raises `NotFound`.

    It checks the callers of the label `against`, or those of `live` if `against` is a number.
    """

    method = "engine.releases"
    allowed_callers = "any node"
    workflow_id: str
    payload: Plain
    version: VersionPin
    against: VersionPin

    async def execute(self, leader: Coordinator) -> Compatibility:
        id = self.workflow_id
        leader.authorizer.check_workflow(id)
        label = self.against if isinstance(self.against, str) else LIVE
        after = self.payload or version_payload(leader, id, self.version)
        return await leader.callers.assess_compatibility(
            own_tenant(), id, label, before=version_payload(leader, id, self.against), after=after
        )


class SetLabelMutation(Mutation[LabelsView], frozen=True, tag=301):
    """Moves a label, or deletes it if `version` is 0.

    Raises `NotFound`, `Conflict`, or `RequestInvalid` if callers would break and `force` is not set.
    """

    allowed_callers = "any node"
    asked: LabelMoveRequest
    version: int | str
    force: bool
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        move = LabelMove(leader, self.asked, self.key, to=self.version)
        command = state.SetLabel(*move.head, move.to)
        if not move.should_propose(command):
            return _view(leader, command.id, move.workflow)
        return await _commit_move(leader, move, command, await move.compatibility(command, force=self.force))


class StartReleaseMutation(Mutation[LabelsView], frozen=True, tag=302):
    """Starts a release. It raises the same errors as `SetLabelMutation`."""

    allowed_callers = "any node"
    asked: LabelMoveRequest
    version: int | str
    terms: ReleaseTerms
    force: bool
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        move = LabelMove(leader, self.asked, self.key, to=self.version)
        command = state.BeginRelease(*move.head, move.to, self.terms, OutcomeTally())
        if command.seen_at == move.workflow.displayed_version(command.label):
            command = replace(command, seen_at=command.current_version(move.workflow))
        if not move.should_propose(command):
            return _view(leader, command.id, move.workflow)
        earlier, found = await move.prepare_release(command, force=self.force)
        return await _commit_move(leader, move, replace(command, earlier=earlier), found)


class SteerReleaseMutation(Mutation[LabelsView], frozen=True, tag=303):
    """Pauses or advances the running release, whichever label it moves. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    asked: LabelMoveRequest
    hold: bool
    seen_move: int | None
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        workflow = leader.state.workflows.get(key_of(own_tenant(), self.asked.workflow_id))
        release = workflow.running if workflow is not None else None
        request = self.asked if release is None else replace(self.asked, label=release.label)
        move = LabelMove(leader, request, self.key, to=0 if release is None or self.hold else release.new)
        seen_move = move.workflow.moved if self.seen_move is None else self.seen_move
        command = state.SteerRelease(*move.head, self.hold, seen_move)
        return (
            await _commit_move(leader, move, command)
            if move.should_propose(command)
            else _view(leader, command.id, move.workflow)
        )


class RollBackMutation(Mutation[LabelsView], frozen=True, tag=304):
    """Rolls a label back, without checking callers or nodes. Raises `NotFound` or `Conflict`."""

    allowed_callers = "any node"
    asked: LabelMoveRequest
    key: OnceKey = ""

    async def execute(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        move = LabelMove(leader, self.asked, self.key, to=0)
        command = state.RollBack(*move.head)
        if not move.should_propose(command):
            return _view(leader, command.id, move.workflow)
        last = next((each for each in reversed(move.workflow.moves) if each.label == command.label), None)
        is_rolled_back = last is not None and (
            last.action in ("rollback", canary_analysis.ROLL_BACK)
            or (last.new < last.old and last.action != canary_analysis.COMPLETE)
        )
        if is_rolled_back and self.asked.seen_at is None and move.workflow.release_of(command.label) is None:
            raise Conflict(
                f"{command.id}@{command.label} was already rolled back to version {command.seen_at}: to "
                f"roll back further, pass --from {command.seen_at} (`if_version`)"
            )
        return await _commit_move(leader, move, command)


async def _commit_move(
    leader: Coordinator, move: LabelMove, command: state.LabelCommand, found: Compatibility | None = None
) -> LabelsView:
    await move.propose(command)
    return replace(_view(leader, command.id, move.workflow), compatibility=found)


def _view(leader: Coordinator, workflow_id: str, workflow: StoredWorkflow) -> LabelsView:
    release, key, view = workflow.release, key_of(own_tenant(), workflow_id), None
    if release is not None:
        during, new = canary_analysis.release_tallies(leader.state, key, release)
        old, waits_for = canary_analysis.baseline_tally(release, during), ""
        if not release.ended_at:
            action, why = verdict_to_propose(leader.state, key, release, leader.cluster_clock.now())
            waits_for = "its next transition, which is already due" if action else why
        view = ReleaseView(release, old, new, old.judged - during.judged, waits_for)
    return LabelsView(
        workflow_id,
        workflow.versions[-1].version,
        dict(workflow.effective_labels),
        list(workflow.moves),
        view,
    )
