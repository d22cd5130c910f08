"""A call that moves a label, on the side of the leader. Rights are judged here: a rule may ask for signers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from node.caller import DRY_RUN, acting_as, current_caller
from node.coordinator.engine import Broken, Compatibility
from node.coordinator.leader.callers import as_seen, callers_of, check_unbroken, compatibility
from node.coordinator.leader.calls import refusal_error
from node.coordinator.leader.earlier import earlier_of
from node.coordinator.leader.registry import registered, shown
from node.coordinator.leader.version_nodes import check_nodes
from node.coordinator.run.commands.releases import BeginRelease, Moving
from node.coordinator.run.marking import marks_of
from node.coordinator.state.effects import Refused
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.releases import DRAWS, Tally
from node.coordinator.state.tables import encode
from node.coordinator.state.workflows import Mover, Workflow, resolve
from node.errors import Conflict
from node.tenants import key_of, own_tenant
from node.values.policy_keys import fields_named
from thaiyyal.names import Pin
from workflow.versions.calls import declared_inputs
from workflow.versions.meaning import parsed

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class Asked(Struct, frozen=True, array_like=True):
    """What every move of a label says. `seen_at` None: wherever it is when the leader is asked."""

    workflow_id: str
    label: str
    seen_at: int | None
    reason: str


class LabelMove:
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
        seen_at = self.workflow.seen_at(asked.label) if asked.seen_at is None else asked.seen_at
        self.head = row, asked.label, seen_at, Mover(leader.asker("")[0], asked.reason, key)

    def is_due(self, command: Moving) -> bool:
        """False: it is a repetition. Raises what `apply` would refuse it with."""
        if self.workflow.has_moved_by(command.mover.key):
            return False
        try:
            command.check(self.workflow)
        except Refusal as refused:
            raise refusal_error(Refused(refused.code, refused.message)) from None
        return True

    async def compatibility(self, command: Moving, *, force: bool) -> Compatibility:
        """Without `force` it raises RequestInvalid where callers break."""
        leader, id, label = self._leader, self._id, self._asked.label
        if not command.seen_at:
            return Compatibility()
        if self.to:
            before, after = payload_of(leader, id, command.seen_at), payload_of(leader, id, self.to)
            found = await compatibility(leader, own_tenant(), id, label, before=before, after=after)
        else:
            callers = await callers_of(leader, own_tenant(), id, label)
            found = as_seen(
                leader, [Broken(who, own, call.step, f"starts {id}@{label}") for who, own, call in callers]
            )
        if not force:
            check_unbroken(found)
        return found

    async def prepared(self, command: BeginRelease, *, force: bool) -> tuple[Tally, Compatibility]:
        """What a release has to pass, and then the `earlier` of its command. Raises Conflict, RequestInvalid."""
        leader, old = self._leader, self.workflow.numbered(command.seen_at)
        check_nodes(leader.state, f"{command.id}@{self.to}", self.workflow[self.to].plan)
        if not force and len(command.terms.shares) > 1:
            _check_subjects(leader, command, self.workflow)
            await _check_key(leader, command)
        found = await self.compatibility(command, force=force)
        return Tally() if old is None else await earlier_of(leader, command.workflow, old), found

    async def make(self, command: Moving) -> None:
        """Raises AgreementNeeded, and what a proposal does."""
        with acting_as(self._caller):
            self._leader.rights.check_workflow(self._id)
        self.workflow = await self._leader.propose(command, size=len(encode(command)))


def _check_subjects(leader: Coordinator, command: BeginRelease, workflow: Workflow) -> None:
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


async def _check_key(leader: Coordinator, command: BeginRelease) -> None:
    """A mistyped key would give the new version no start. Raises Conflict."""
    if not command.terms.by_key:
        return
    payloads = [payload_of(leader, command.id, number) for number in (command.seen_at, command.version)]
    declared = await leader._definitions.aside(
        sum(map(len, payloads)), lambda: {name for each in payloads for name in declared_inputs(parsed(each))}
    )
    name = fields_named(command.terms.by_key)[0]
    if declared and name not in declared:
        raise Conflict(
            f"{command.id} declares no input {name!r} to draw by, but {', '.join(sorted(declared))[:500]}: go on with "
            "--force (`force`) if its starts have it all the same"
        )


def payload_of(leader: Coordinator, workflow_id: str, pin: Pin) -> bytes:
    """Of the caller's tenant. Raises NotFound."""
    version = shown(registered(leader.state, own_tenant(), workflow_id), workflow_id, pin)
    return leader.state.definitions[version.plan].payload
