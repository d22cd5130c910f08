"""Compiled definitions, registered workflows, and the replicated limits."""

from __future__ import annotations

from collections import Counter
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.tenants import name_of
from node.coordinator.run.extension_points import VersionRouter
from node.coordinator.run.transition import Transition
from node.coordinator.run.value_protection import ValueProtection
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandRefused, CommandResponse
from node.coordinator.state.executions.program import Program
from node.coordinator.state.limits import Limits
from node.coordinator.state.old_levels import level_1
from node.coordinator.state.references import report_deletion
from node.coordinator.state.resources.workflows import (
    DeletedWorkflow,
    MoveAuthor,
    StoredVersion,
    StoredWorkflow,
    equivalent_plans_max,
)
from node.coordinator.state.state import State, StoredDefinition, decode_control
from node.schema.feature_levels import LEVEL_0_24
from thaiyyal.api.workflows.names import LIVE

SIGNED_BY: Final = " signed by "
"""The text between a version's hash and its signers in the audit log."""
deleted_retained_max: Final = 100_000
"""The maximum number of deleted workflows whose numbering is remembered, across all tenants.

Beyond it, the tenant with the most loses its oldest.
"""


class PutDefinition(InternalCommand, frozen=True, tag=9):
    """Store a canonical definition and its encoded `ControlPlan`, so that replicas need not compile it.

    If the plan was already stored at feature level 1, it receives the `marks` of this one.
    """

    plan: bytes
    payload: bytes
    control: bytes

    def apply(self, t: Transition) -> CommandResponse:
        known = t.state.definitions.get(self.plan)
        if known is None:
            plan = decode_control(self.control)
            # otherwise the commands that need it are refused
            if all(pin in t.state.packages for pin in plan.packages):
                t.state.definitions[self.plan] = StoredDefinition(self.payload, plan, Program(plan))
        elif not known.plan.marks and (
            marks := t.state.extensions.only(ValueProtection).marks_to_store(
                t.state, decode_control(self.control)
            )
        ):
            known.plan = replace(known.plan, marks=marks)
            known.program = Program(known.plan)
            t.state.definitions[self.plan] = known
        return None


class DropDefinitions(InternalCommand, frozen=True, tag=10):
    """Delete these definitions, unless something refers to them."""

    plans: list[bytes]

    def apply(self, t: Transition) -> CommandResponse:
        for plan in self.plans:
            definition = t.state.definitions.get(plan)
            if definition is not None and definition.references == 0:
                del t.state.definitions[plan]
        return None


def stale_version_message(
    workflow_id: str, newest: int, hash: str, if_version: int | None, if_hash: str | None
) -> str:
    """Return the error for saving over a version that the sender has not seen, or "" if no precondition fails."""
    if if_version not in (None, newest):
        has, expected = "", f"version {if_version}" if if_version else "no such workflow"
    elif if_hash is not None and if_hash != hash:
        has, expected = f" with the hash {hash[:16]}", if_hash[:16]
    else:
        return ""
    advice = "read it, and merge your changes into it"
    return f"{workflow_id} has version {newest}{has}, and {expected} was expected: {advice}"


class RegistrationDetails(Struct, array_like=True, frozen=True):
    """The additional fields of a registration."""

    meaning: bytes = b""
    meanings: dict[bytes, bytes] = {}  # by plan, for versions that have no `meaning` yet
    hold: bool = False  # stage the version without moving `live`
    from_file: bool = False
    mover: MoveAuthor = MoveAuthor()


class RegisterWorkflow(Command, frozen=True, tag=11):
    """Add a workflow version, unless one with this content exists.

    - `if_version`: The expected current version. 0 means that the workflow must not exist.
    - `if_hash`: The expected hash of the current version.
    - `signers`: The signers of the definition. They are added to those of an existing version.

    Except at feature level 1, an equivalent existing version receives this definition, and `live` moves to it.
    """

    workflow_id: str
    plan: bytes
    name: str
    description: str
    if_version: int | None = None
    if_hash: str | None = None
    signers: tuple[str, ...] = ()
    how: RegistrationDetails | None = None

    def apply(self, t: Transition) -> CommandResponse:
        state, details = t.state, self.how or RegistrationDetails()
        if self.plan not in state.definitions:
            return CommandRefused(
                "definition_unknown", "the definition is not stored; include it in the request"
            )
        workflow = state.workflows.get(self.workflow_id)
        if workflow is None and len(state.workflows) >= state.limits.workflows_max:
            text = f"{len(state.workflows)} workflows are registered"
            return CommandRefused("overloaded", text, limit="workflows_max")
        if why := self.conflict_reason(state, workflow):
            return CommandRefused("conflict", why)
        known = self.matching_version(workflow)
        if workflow is None:
            deleted = state.deleted_workflows.drop(self.workflow_id) or DeletedWorkflow(0, 0, 0.0)
            workflow, last = StoredWorkflow([], moved=deleted.moved), deleted.version
        elif known is not None and workflow.has_applied_call(details.mover.key):
            return known
        else:
            last = workflow.versions[-1].version
        if not level_1.applies(state):
            workflow.labels = workflow.effective_labels if workflow.versions else {}
        if details.meanings:
            workflow.versions = [
                replace(each, meaning=details.meanings.get(each.plan, each.meaning))
                for each in workflow.versions
            ]
        if known is None:
            known = StoredVersion(last + 1, self.plan, self.name, self.description, t.now, self.signers)
            workflow.versions.append(known)
            state.definitions[self.plan].references += 1
        version = self._updated_version(state, known)
        workflow.put(version)
        if details.from_file:
            workflow.applied = version.version
        if not level_1.applies(state) and not details.hold and not version.is_rolled_back:
            if version.version != workflow.current.version:
                for router in state.extensions[VersionRouter]:
                    router.live_moving(t, self.workflow_id, workflow, version.version, details.mover.by)
            workflow.move_label(
                LIVE, version.version, "apply" if details.from_file else "register", details.mover, t.now
            )
        workflow.note_call(details.mover.key)
        state.workflows[self.workflow_id] = workflow
        return version

    def matching_version(self, workflow: StoredWorkflow | None) -> StoredVersion | None:
        """Return the existing version that this definition is equivalent to, or None.

        At feature level 1, equivalent definitions became separate versions. An exact match is preferred, and then
        the current version.
        """
        if workflow is None:
            return None
        found = next((each for each in workflow.versions if each.plan == self.plan), None)
        details = self.how
        if found is not None or details is None:
            return found
        candidates = (workflow.current, *reversed(workflow.versions))
        return next(
            (
                each
                for each in candidates
                if (each.meaning or details.meanings.get(each.plan)) == details.meaning
            ),
            None,
        )

    def _updated_version(self, state: State, version: StoredVersion) -> StoredVersion:
        """Return the version with this command's definition and signers."""
        definition = state.definitions[self.plan]
        if version.plan != self.plan:
            state.definitions[version.plan].references -= 1
            definition.references += 1
            earlier_plans = tuple(
                each for each in (*version.earlier_plans, version.plan) if each != self.plan
            )
            version = replace(version, plan=self.plan, earlier_plans=earlier_plans[-equivalent_plans_max:])
        if state.extensions.only(ValueProtection).marks_to_store(state, definition.plan) is not None:
            version = replace(version, has_marks=True)
        if more := [name for name in self.signers if name not in version.signers]:
            version = replace(
                version, signers=(*version.signers, *more)[: state.limits.signers.per_version_max]
            )
        return version if self.how is None else replace(version, meaning=self.how.meaning)

    def conflict_reason(self, state: State, workflow: StoredWorkflow | None) -> str:
        """Return why `live` may not move, or why this would replace a version that the sender has not seen, or "".

        A repeated command does not conflict with its own earlier effect.
        """
        name, details = name_of(self.workflow_id)[1], self.how or RegistrationDetails()
        if workflow is None or workflow.has_applied_call(details.mover.key):
            return ""
        for router in () if details.hold else state.extensions[VersionRouter]:
            if why := router.registration_conflict(name, workflow):
                return f"{why}; use --stage (`hold`) to register this as a staged version in the meantime"
        seen, live = [workflow.current], workflow.effective_labels.get(LIVE)
        # the newest is staged or was rolled back
        if live is None or workflow.versions[-1].version not in live.before:
            seen.append(workflow.versions[-1])
        if any(each.plan == self.plan for each in (seen if details.hold else seen[:1])):
            return ""
        texts = [
            stale_version_message(name, each.version, each.plan.hex(), self.if_version, self.if_hash)
            for each in seen
        ]
        return texts[0] if all(texts) else ""

    def audit_description(self) -> AuditDescription:
        staged = " held" if self.how is not None and self.how.hold else ""
        signed = f"{SIGNED_BY}{', '.join(self.signers)}" if self.signers else ""
        return AuditDescription(
            "registerWorkflow", name_of(self.workflow_id)[1], self.plan.hex()[:16] + staged + signed
        )


class DropVersions(InternalCommand, frozen=True, tag=300):
    """Delete these versions, unless a label needs them by now."""

    workflow_id: str
    numbers: list[int]

    def apply(self, t: Transition) -> CommandResponse:
        state = t.state
        workflow = state.workflows.get(self.workflow_id)
        if workflow is None:
            return None
        to_drop = set(self.numbers) - workflow.required_versions()
        state.extensions.only(ValueProtection).versions_dropping(state, self.workflow_id, to_drop)
        for version in workflow.versions:
            state.definitions[version.plan].references -= version.version in to_drop
        workflow.versions = [each for each in workflow.versions if each.version not in to_drop]
        state.workflows[self.workflow_id] = workflow
        return None


class DeleteWorkflow(Command, frozen=True, tag=12):
    """Delete a workflow with all its versions.

    Running executions continue. The workflow's numbering continues if it is registered again.
    """

    workflow_id: str

    def apply(self, t: Transition) -> CommandResponse:
        state = t.state
        workflow = state.workflows.drop(self.workflow_id)
        if workflow is None:
            return CommandRefused("not_found", f"no workflow {self.workflow_id!r} is registered")
        for version in workflow.versions:
            state.definitions[version.plan].references -= 1
        tenant, name = name_of(self.workflow_id)
        report_deletion(state, tenant, "workflow", name)
        if not level_1.applies(state):
            if len(state.deleted_workflows) >= deleted_retained_max:
                _forget_deleted(state)
            state.deleted_workflows[self.workflow_id] = DeletedWorkflow(
                workflow.versions[-1].version, workflow.moved, t.now
            )
        return None

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteWorkflow", name_of(self.workflow_id)[1])


def _forget_deleted(state: State) -> None:
    """Drop the oldest tenth of the largest tenant's rows at once, because finding them scans the whole table."""
    rows = state.deleted_workflows
    counts = Counter(name_of(key)[0] for key in rows)
    count, tenant = max((count, tenant) for tenant, count in counts.items())
    for _, key in sorted((row.at, key) for key, row in rows.items() if name_of(key)[0] == tenant)[
        : count // 10 + 1
    ]:
        del rows[key]


class Configure(InternalCommand, frozen=True, tag=13):
    """Replace the replicated limits."""

    limits: Limits

    def apply(self, t: Transition) -> CommandResponse:
        longer_s = self.limits.payloads.history_keep_s - t.state.limits.payloads.history_keep_s
        if longer_s > 0 and t.state.level >= LEVEL_0_24:
            t.state.payloads.extend_retention(longer_s)
        t.state.limits = self.limits
        return None
