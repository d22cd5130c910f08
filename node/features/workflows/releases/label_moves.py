"""Validates and proposes label moves. They are authorized here, because a rule may depend on the version's signers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.caller import DRY_RUN, acting_as, current_caller, resolve_actor
from node.authorization.tenants import key_of, own_tenant
from node.cluster.classified_data import classified_data
from node.coordinator.engine import BrokenCaller, Compatibility
from node.coordinator.leader.pending_call import refusal_error
from node.coordinator.leader.versions.callers import check_no_broken_callers
from node.coordinator.leader.versions.node_requirements import check_nodes_available
from node.coordinator.leader.versions.registry import displayed_version, find_registered
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.resources.releases import SHARE_SCALE, OutcomeTally
from node.coordinator.state.resources.workflows import MoveAuthor, StoredWorkflow, resolve
from node.coordinator.state.tables import encode
from node.errors import Conflict
from node.features.workflows.releases.baseline import read_baseline
from node.features.workflows.releases.state import BeginRelease, LabelCommand
from node.language.versions.calls import declared_inputs
from node.language.versions.fingerprint import parse_definition_json
from node.values.policy_keys import split_input_path
from thaiyyal.api.workflows.names import VersionPin

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class LabelMoveRequest(Struct, frozen=True, array_like=True):
    """The fields that all label moves share. If `seen_at` is None, the label may currently point to any version."""

    workflow_id: str
    label: str
    seen_at: int | None
    reason: str


class LabelMove:
    """One request to move a label.

    An unauthorized caller is rejected at once. A four-eyes approval is requested last, after all other checks have
    passed.
    """

    def __init__(self, leader: Coordinator, request: LabelMoveRequest, key: str, *, to: int | str) -> None:
        """Authorize the request. `to` is the version that will get more starts, or 0 if there is none."""
        self._leader, self._request, self._id = leader, request, request.workflow_id
        row, caller = key_of(own_tenant(), self._id), current_caller()
        found = resolve(leader.state.workflows.get(row), self._id, to, SHARE_SCALE)
        self._caller = (
            caller if isinstance(found, str) else caller and replace(caller, signers=found.version.signers)
        )
        with acting_as(self._caller and replace(self._caller, agreed=(DRY_RUN,))):
            leader.authorizer.check_workflow(self._id)
        self.workflow = find_registered(leader.state, own_tenant(), self._id)
        self.to = displayed_version(self.workflow, self._id, to).version if to else 0
        seen_at = (
            self.workflow.displayed_version(request.label) if request.seen_at is None else request.seen_at
        )
        self.head = (
            row,
            request.label,
            seen_at,
            MoveAuthor(resolve_actor("")[0], request.reason, key),
        )

    def should_propose(self, command: LabelCommand) -> bool:
        """Return False for a repeated request. Raises the error with which `apply` would reject the command."""
        if self.workflow.has_applied_call(command.mover.key):
            return False
        try:
            command.check(self.workflow)
        except Refusal as refused:
            raise refusal_error(CommandRefused(refused.code, refused.message)) from None
        return True

    async def compatibility(self, command: LabelCommand, *, force: bool) -> Compatibility:
        """Return the effect on the label's callers. Raises RequestInvalid if any would break, unless
        `force` is set.
        """
        leader, id, label = self._leader, self._id, self._request.label
        if not command.seen_at:
            return Compatibility()
        if self.to:
            before, after = version_payload(leader, id, command.seen_at), version_payload(leader, id, self.to)
            found = await leader.callers.assess_compatibility(
                own_tenant(), id, label, before=before, after=after
            )
        else:
            callers = await leader.callers.callers_of(own_tenant(), id, label)
            found = leader.callers.visible_compatibility(
                [BrokenCaller(who, own, call.step, f"starts {id}@{label}") for who, own, call in callers],
            )
        if not force:
            check_no_broken_callers(found)
        return found

    async def prepare_release(
        self, command: BeginRelease, *, force: bool
    ) -> tuple[OutcomeTally, Compatibility]:
        """Validate a release, and return its baseline and compatibility. Raises Conflict or RequestInvalid."""
        leader, old = self._leader, self.workflow.find_version(command.seen_at)
        check_nodes_available(leader.state, f"{command.id}@{self.to}", self.workflow[self.to].plan)
        if not force and len(command.terms.shares) > 1:
            _check_subjects(leader, command, self.workflow)
            await _check_key(leader, command)
        found = await self.compatibility(command, force=force)
        return OutcomeTally() if old is None else await read_baseline(leader, command.workflow, old), found

    async def propose(self, command: LabelCommand) -> None:
        """Propose the move. Raises AgreementNeeded, or any error of a proposal."""
        with acting_as(self._caller):
            self._leader.authorizer.check_workflow(self._id)
        self.workflow = await self._leader.commands.propose(command, size=len(encode(command)))


def _check_subjects(leader: Coordinator, command: BeginRelease, workflow: StoredWorkflow) -> None:
    """Raise Conflict if the new version adds a `subject`.

    Inputs are encrypted according to the classification of both versions, so every start would have to supply it.
    """
    old, new = [
        classified_data(leader.state).classification_of(
            leader.state, own_tenant(), command.id, leader.state.definitions[workflow[number].plan].plan
        )
        for number in (command.seen_at, command.version)
    ]
    if new is not None and not set(new.subjects) <= set(old.subjects if old is not None else ()):
        raise Conflict(
            f"{command.id}@{command.version} has a new `subject`, which every start must provide during a "
            "release, regardless of its version: if they all do, continue with --force (`force`)"
        )


async def _check_key(leader: Coordinator, command: BeginRelease) -> None:
    """Raise Conflict if the routing key is not a declared input. A typo would give the new version no starts."""
    if not command.terms.by_key:
        return
    payloads = [version_payload(leader, command.id, number) for number in (command.seen_at, command.version)]
    declared = await leader.definition_cache.offload(
        sum(map(len, payloads)),
        lambda: {name for each in payloads for name in declared_inputs(parse_definition_json(each))},
    )
    name = split_input_path(command.terms.by_key)[0]
    if declared and name not in declared:
        raise Conflict(
            f"{command.id} does not declare the input {name!r} that the traffic is split by (it declares "
            f"{', '.join(sorted(declared))[:500]}): if its starts provide it anyway, continue with --force "
            "(`force`)"
        )


def version_payload(leader: Coordinator, workflow_id: str, pin: VersionPin) -> bytes:
    """Return the payload of a workflow version in the caller's tenant. Raises NotFound."""
    version = displayed_version(find_registered(leader.state, own_tenant(), workflow_id), workflow_id, pin)
    return leader.state.definitions[version.plan].payload
