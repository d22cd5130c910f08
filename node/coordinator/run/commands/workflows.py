"""Compiled definitions, registered workflows, and the replicated limits."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.effects import Answer, Refused
from node.coordinator.state.limits import Limits
from node.coordinator.state.program import Program
from node.coordinator.state.state import Definition, Version, Workflow, decode_control
from node.tenants import name_of

SIGNED_BY: Final = " signed by "
"""In the audit log, between the hash of a version and its signers."""


class PutDefinition(Own, frozen=True, tag=9):
    """A canonical definition and its compiled plan (an encoded ControlPlan: replicas do not compile). A plan
    that was stored below level 8 gets the marks of this one."""

    plan: bytes
    payload: bytes
    control: bytes

    def apply(self, t: Transition) -> Answer:
        known = t.state.definitions.get(self.plan)
        if known is None:
            plan = decode_control(self.control)
            t.state.definitions[self.plan] = Definition(self.payload, plan, Program(plan))
        elif t.state.level >= 8 and not known.plan.marks and (marks := decode_control(self.control).marks):
            known.plan = replace(known.plan, marks=marks)
            known.program = Program(known.plan)
            t.state.definitions[self.plan] = known
        return None


class DropDefinitions(Own, frozen=True, tag=10):
    """Forget these unless something refers to them."""

    plans: list[bytes]

    def apply(self, t: Transition) -> Answer:
        for plan in self.plans:
            definition = t.state.definitions.get(plan)
            if definition is not None and definition.references == 0:
                del t.state.definitions[plan]
        return None


def late_text(workflow_id: str, newest: int, hash: str, if_version: int | None, if_hash: str | None) -> str:
    """For whoever would save over a version that they have not seen; "" where they have, or do not say."""
    if if_version not in (None, newest):
        has, wanted = "", f"version {if_version}" if if_version else "no such workflow"
    elif if_hash is not None and if_hash != hash:
        has, wanted = f" with the hash {hash[:16]}", if_hash[:16]
    else:
        return ""
    advice = "read it, and merge your changes into it"
    return f"{workflow_id} has version {newest}{has}, and {wanted} was expected: {advice}"


class RegisterWorkflow(Command, frozen=True, tag=11):
    """Add a version, unless one with this content exists. `if_version` (level 6): only behind that one, 0: only as
    the first. `if_hash` (level 6): only behind that content; numbers begin anew when a workflow was deleted.
    `signers` (level 7): who has signed it; a version that exists has them beside its own from now on."""

    workflow_id: str
    plan: bytes
    name: str
    description: str
    if_version: int | None = None
    if_hash: str | None = None
    signers: tuple[str, ...] = ()

    def apply(self, t: Transition) -> Answer:
        state = t.state
        definition = state.definitions.get(self.plan)
        if definition is None:
            return Refused("definition_unknown", "the definition is not stored; send it along")
        workflow = state.workflows.get(self.workflow_id)
        if workflow is None:
            if len(state.workflows) >= state.limits.workflows_max:
                text = f"{len(state.workflows)} workflows are registered"
                return Refused("overloaded", text, limit="workflows_max")
            workflow = Workflow([])
        if why := self.why_late(workflow):
            return Refused("conflict", why)
        has_marks = state.level >= 8 and definition.plan.marks is not None
        for place, version in enumerate(workflow.versions):
            if version.plan != self.plan:
                continue
            if has_marks and not version.has_marks:
                version = workflow.versions[place] = replace(version, has_marks=True)
                state.workflows[self.workflow_id] = workflow
            if more := [name for name in self.signers if name not in version.signers]:
                signers = (*version.signers, *more)[: state.limits.signers.per_version_max]
                workflow.versions[place] = replace(version, signers=signers)
                state.workflows[self.workflow_id] = workflow
            return workflow.versions[place]
        number = workflow.versions[-1].version + 1 if workflow.versions else 1
        version = Version(number, self.plan, self.name, self.description, t.now, self.signers, has_marks)
        workflow.versions.append(version)
        state.workflows[self.workflow_id] = workflow
        definition.references += 1
        return version

    def why_late(self, workflow: Workflow | None) -> str:
        """Why it would take the place of a version that its sender has not seen; "": it would not. A repetition finds
        its own."""
        if workflow is None or not workflow.versions or workflow.versions[-1].plan == self.plan:
            return ""
        name, newest = name_of(self.workflow_id)[1], workflow.versions[-1]
        return late_text(name, newest.version, newest.plan.hex(), self.if_version, self.if_hash)

    def told(self) -> Told:
        signed = f"{SIGNED_BY}{', '.join(self.signers)}" if self.signers else ""
        return Told("registerWorkflow", name_of(self.workflow_id)[1], self.plan.hex()[:16] + signed)


class DeleteWorkflow(Command, frozen=True, tag=12):
    """Remove a workflow with all its versions. Executions under way go on."""

    workflow_id: str

    def apply(self, t: Transition) -> Answer:
        workflow = t.state.workflows.drop(self.workflow_id)
        if workflow is None:
            return Refused("not_found", f"no workflow {self.workflow_id!r} is registered")
        for version in workflow.versions:
            definition = t.state.definitions[version.plan]
            definition.references -= 1
        return None

    def told(self) -> Told:
        return Told("deleteWorkflow", name_of(self.workflow_id)[1])


class Configure(Own, frozen=True, tag=13):
    """Replace the replicated limits."""

    limits: Limits

    def apply(self, t: Transition) -> Answer:
        t.state.limits = self.limits
        return None
