"""What nodes ask the leader about labels and releases. Rights are judged here: a rule may ask for signers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from node.caller import DRY_RUN, acting_as, current_caller
from node.cluster.questions import Change, OnceKey, Question
from node.coordinator.engine import Broken, Compatibility
from node.coordinator.leader.callers import as_seen, callers_of, check_unbroken, compatibility
from node.coordinator.leader.calls import refusal_error
from node.coordinator.leader.registry import registered, shown
from node.coordinator.run.marking import marks_of
from node.coordinator.state.effects import Refused
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.releases import DRAWS, Release, Tally, Terms
from node.coordinator.state.tables import encode
from node.coordinator.state.workflows import Label, Move, Mover, Workflow, resolve
from node.errors import Conflict
from node.features.releases import judge, state
from node.features.releases.earlier import earlier_of
from node.features.releases.nodes import Use, check_nodes, use_of
from node.tenants import key_of, own_tenant
from node.values.fields import Plain
from node.values.policy_keys import fields_named
from thaiyyal.names import LIVE, Pin
from workflow.versions.calls import declared_inputs
from workflow.versions.meaning import parsed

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
    workflow_id: str

    async def answer(self, leader: Coordinator) -> LabelsView:
        leader.rights.check_workflow(self.workflow_id)
        return _view(leader, self.workflow_id, registered(leader.state, own_tenant(), self.workflow_id))


class GetUse(Question[Use], frozen=True, tag=2):
    """Raises NotFound."""

    method = "engine.releases"
    asked_by = "any node"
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
        after = self.payload or _payload(leader, id, self.version)
        return await compatibility(
            leader, own_tenant(), id, label, before=_payload(leader, id, self.against), after=after
        )


class Asked(Struct, frozen=True, array_like=True):
    """What every move of a label says. `seen_at` None: wherever it is when the leader is asked."""

    workflow_id: str
    label: str
    seen_at: int | None
    reason: str


class SetLabel(Change[LabelsView], frozen=True, tag=301):
    """`version` 0: it goes. Raises NotFound, Conflict, and without `force` RequestInvalid where callers break."""

    asked_by = "any node"
    asked: Asked
    version: int | str
    force: bool
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        move = _Move(leader, self.asked, self.key, to=self.version)
        command = state.SetLabel(*move.head, move.to)
        if not move.is_due(command):
            return move.view()
        return await move.make(command, await move.compatibility(force=self.force))


class BeginRelease(Change[LabelsView], frozen=True, tag=302):
    """Raises as SetLabel."""

    asked_by = "any node"
    asked: Asked
    version: int | str
    terms: Terms
    force: bool
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        move = _Move(leader, self.asked, self.key, to=self.version)
        command = state.BeginRelease(*move.head, move.to, self.terms, Tally())
        if not move.is_due(command):
            return move.view()
        old = move.workflow.numbered(command.seen_at)
        check_nodes(leader.state, f"{command.id}@{move.to}", move.workflow[move.to].plan)
        if not self.force and len(self.terms.shares) > 1:
            _check_subjects(leader, command, move.workflow)
            await _check_key(leader, command)
        found = await move.compatibility(force=self.force)
        if old is not None:
            command = replace(command, earlier=await earlier_of(leader, command.workflow, old))
        return await move.make(command, found)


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
        move = _Move(leader, asked, self.key, to=0 if release is None or self.hold else release.new)
        seen_move = move.workflow.moved if self.seen_move is None else self.seen_move
        command = state.SteerRelease(*move.head, self.hold, seen_move)
        return await move.make(command) if move.is_due(command) else move.view()


class RollBack(Change[LabelsView], frozen=True, tag=304):
    """Neither callers nor nodes keep it back. Raises NotFound, Conflict."""

    asked_by = "any node"
    asked: Asked
    key: OnceKey = ""

    async def answer(self, leader: Coordinator, in_doubt: bool) -> LabelsView:
        move = _Move(leader, self.asked, self.key, to=0)
        command = state.RollBack(*move.head)
        if not move.is_due(command):
            return move.view()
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
        return await move.make(command)


class _Move:
    """One call that moves a label. Whoever may not is refused at once; others are asked to agree last, when nothing
    else stands in its way."""

    def __init__(self, leader: Coordinator, asked: Asked, key: str, *, to: int | str) -> None:
        """`to`: the version that gets more starts by it; 0: none."""
        self._leader, self._asked, self._id = leader, asked, asked.workflow_id
        row, caller = key_of(own_tenant(), self._id), current_caller()
        found = resolve(leader.state.workflows.get(row), self._id, to, DRAWS)
        self._caller = (
            caller if isinstance(found, str) else caller and replace(caller, signers=found.version.signers)
        )
        with acting_as(self._caller and replace(self._caller, agreed=(DRY_RUN,))):
            leader.rights.check_workflow(self._id)
        self.workflow = registered(leader.state, own_tenant(), self._id)
        self.to = shown(self.workflow, self._id, to).version if to else 0
        self._seen_at = self.workflow.seen_at(asked.label) if asked.seen_at is None else asked.seen_at
        self.head = row, asked.label, self._seen_at, Mover(leader.asker("")[0], asked.reason, key)

    def is_due(self, command: state.Moving) -> bool:
        """False: it is a repetition. Raises what `apply` would refuse it with."""
        if self.workflow.has_moved_by(command.mover.key):
            return False
        try:
            command.check(self.workflow)
        except Refusal as refused:
            raise refusal_error(Refused(refused.code, refused.message)) from None
        return True

    async def compatibility(self, *, force: bool) -> Compatibility:
        """Without `force` it raises RequestInvalid where callers break."""
        leader, id, label = self._leader, self._id, self._asked.label
        if not self._seen_at:
            return Compatibility()
        if self.to:
            before, after = _payload(leader, id, self._seen_at), _payload(leader, id, self.to)
            found = await compatibility(leader, own_tenant(), id, label, before=before, after=after)
        else:
            callers = await callers_of(leader, own_tenant(), id, label)
            found = as_seen(
                leader, [Broken(who, own, call.step, f"starts {id}@{label}") for who, own, call in callers]
            )
        if not force:
            check_unbroken(found)
        return found

    async def make(self, command: state.Moving, found: Compatibility | None = None) -> LabelsView:
        """Raises AgreementNeeded, and what a proposal does."""
        with acting_as(self._caller):
            self._leader.rights.check_workflow(self._id)
        self.workflow = await self._leader.propose(command, size=len(encode(command)))
        return replace(self.view(), compatibility=found)

    def view(self) -> LabelsView:
        """As it is."""
        return _view(self._leader, self._id, self.workflow)


def _check_subjects(leader: Coordinator, command: state.BeginRelease, workflow: Workflow) -> None:
    """Inputs are sealed by the marks of both versions, so a new subject is asked of every start. Raises Conflict."""
    old, new = [
        marks_of(leader.state, own_tenant(), command.id, leader.state.definitions[workflow[number].plan].plan)
        for number in (command.seen_at, command.version)
    ]
    if new is not None and not set(new.subjects) <= set(old.subjects if old is not None else ()):
        raise Conflict(
            f"{command.id}@{command.version} has a new `subject`, which all starts have to name during a release, "
            "whatever their version: go on with --force (`force`) if they do"
        )


async def _check_key(leader: Coordinator, command: state.BeginRelease) -> None:
    """A mistyped key would give the new version no start. Raises Conflict."""
    if not command.terms.by_key:
        return
    payloads = [_payload(leader, command.id, number) for number in (command.seen_at, command.version)]
    declared = await leader._definitions.aside(
        sum(map(len, payloads)), lambda: {name for each in payloads for name in declared_inputs(parsed(each))}
    )
    name = fields_named(command.terms.by_key)[0]
    if declared and name not in declared:
        raise Conflict(
            f"{command.id} declares no input {name!r} to draw by, but {', '.join(sorted(declared))[:500]}: go on with "
            "--force (`force`) if its starts have it all the same"
        )


def _payload(leader: Coordinator, workflow_id: str, pin: Pin) -> bytes:
    version = shown(registered(leader.state, own_tenant(), workflow_id), workflow_id, pin)
    return leader.state.definitions[version.plan].payload


def _view(leader: Coordinator, workflow_id: str, workflow: Workflow) -> LabelsView:
    release, key, view = workflow.release, key_of(own_tenant(), workflow_id), None
    if release is not None:
        during, new = judge.counted(leader.state, key, release)
        old, waits_for = judge.compared_with(release, during), ""
        if not release.ended_at:
            action, why = judge.verdict_in(leader.state, key, release, leader.cluster_clock.now())
            waits_for = "its next move, which is due" if action else why
        view = ReleaseView(release, old, new, old.judged - during.judged, waits_for)
    return LabelsView(
        workflow_id, workflow.versions[-1].version, dict(workflow.pointers), list(workflow.moves), view
    )
