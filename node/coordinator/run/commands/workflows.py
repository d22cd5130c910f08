"""Compiled definitions, registered workflows, and the replicated limits."""

from __future__ import annotations

from collections import Counter
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.run.judged import counts_of
from node.coordinator.run.releasing import give_way
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Command, Own, Told
from node.coordinator.state.effects import Answer, Refused
from node.coordinator.state.limits import Limits
from node.coordinator.state.program import Program
from node.coordinator.state.releases import Release
from node.coordinator.state.state import Definition, State, decode_control
from node.coordinator.state.workflows import LABELS_LEVEL, Deleted, Mover, Version, Workflow, drawings_max
from node.tenants import name_of
from thaiyyal.names import LIVE

SIGNED_BY: Final = " signed by "
"""In the audit log, between the hash of a version and its signers."""
deleted_kept_max: Final = 100_000
"""Deleted workflows whose numbers go on, of all tenants. Above, the tenant with the most forgets its oldest."""
_REFUSED_KNOWN: Final = 16  # by each slice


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
            if all(pin in t.state.packages for pin in plan.packages):  # else what follows is refused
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


def releasing_text(workflow_id: str, release: Release) -> str:
    """For whoever would move a label that is on its way."""
    return (
        f"the release of {workflow_id}@{release.new} is under way ({release.share / 100:g} % of {release.label}): wait "
        "for its end, bring it there (`workflows go-on`), or roll it back"
    )


class Registering(Struct, array_like=True, frozen=True):
    """What a registration says from level 10 on."""

    meaning: bytes = b""
    meanings: dict[bytes, bytes] = {}  # by plan: of versions that have none yet
    hold: bool = False  # `live` stays
    from_file: bool = False
    mover: Mover = Mover()


class RegisterWorkflow(Command, frozen=True, tag=11):
    """Add a version, unless one with this content exists. `if_version` (level 6): only behind that one, 0: only as
    the first. `if_hash` (level 6): only behind that content. `signers` (level 7): who has signed it; a version that
    exists has them beside its own from now on. From level 10 on a version with the same meaning gets this drawing, and
    `live` moves to it."""

    workflow_id: str
    plan: bytes
    name: str
    description: str
    if_version: int | None = None
    if_hash: str | None = None
    signers: tuple[str, ...] = ()
    how: Registering | None = None

    def apply(self, t: Transition) -> Answer:
        state, how = t.state, self.how or Registering()
        if self.plan not in state.definitions:
            return Refused("definition_unknown", "the definition is not stored; send it along")
        workflow = state.workflows.get(self.workflow_id)
        if workflow is None and len(state.workflows) >= state.limits.workflows_max:
            text = f"{len(state.workflows)} workflows are registered"
            return Refused("overloaded", text, limit="workflows_max")
        if why := self.why_not(workflow):
            return Refused("conflict", why)
        known = self.known_in(workflow)
        if workflow is None:
            deleted = state.deleted_workflows.drop(self.workflow_id) or Deleted(0, 0, 0.0)
            workflow, last = Workflow([], moved=deleted.moved), deleted.version
        elif known is not None and workflow.has_moved_by(how.mover.key):
            return known
        else:
            last = workflow.versions[-1].version
        if state.level >= LABELS_LEVEL:
            workflow.labels = workflow.pointers if workflow.versions else {}
        if how.meanings:
            workflow.versions = [
                replace(each, meaning=how.meanings.get(each.plan, each.meaning)) for each in workflow.versions
            ]
        if known is None:
            known = Version(last + 1, self.plan, self.name, self.description, t.now, self.signers)
            workflow.versions.append(known)
            state.definitions[self.plan].references += 1
        version = self._renewed(state, known)
        workflow.put(version)
        if how.from_file:
            workflow.applied = version.version
        if state.level >= LABELS_LEVEL and not how.hold and not version.is_turned_back:
            if version.version != workflow.current.version:
                why = f"version {version.version} was registered"
                give_way(t, self.workflow_id, workflow, how.mover.by, why)
            workflow.point(LIVE, version.version, "apply" if how.from_file else "register", how.mover, t.now)
        workflow.note_call(how.mover.key)
        state.workflows[self.workflow_id] = workflow
        return version

    def known_in(self, workflow: Workflow | None) -> Version | None:
        """The version that it is. Below level 10 each drawing became one: of those its very own, else the current."""
        if workflow is None:
            return None
        found = next((each for each in workflow.versions if each.plan == self.plan), None)
        how = self.how
        if found is not None or how is None:
            return found
        candidates = (workflow.current, *reversed(workflow.versions))
        return next(
            (each for each in candidates if (each.meaning or how.meanings.get(each.plan)) == how.meaning),
            None,
        )

    def _renewed(self, state: State, version: Version) -> Version:
        """With this drawing, and these signers."""
        definition = state.definitions[self.plan]
        if version.plan != self.plan:
            state.definitions[version.plan].references -= 1
            definition.references += 1
            drawings = tuple(each for each in (*version.drawings, version.plan) if each != self.plan)
            version = replace(version, plan=self.plan, drawings=drawings[-drawings_max:])
        if state.level >= 8 and definition.plan.marks is not None:
            version = replace(version, has_marks=True)
        if more := [name for name in self.signers if name not in version.signers]:
            version = replace(
                version, signers=(*version.signers, *more)[: state.limits.signers.per_version_max]
            )
        return version if self.how is None else replace(version, meaning=self.how.meaning)

    def why_not(self, workflow: Workflow | None) -> str:
        """Why it would cut into a release, or take the place of a version that its sender has not seen; "": it would
        not. A repetition finds its own."""
        name, how = name_of(self.workflow_id)[1], self.how or Registering()
        if workflow is None or workflow.has_moved_by(how.mover.key):
            return ""
        if not how.hold and (release := workflow.in_the_way) is not None and release.label == LIVE:
            return f"{releasing_text(name, release)}; with --hold (`hold`) this is registered meanwhile"
        seen, live = [workflow.current], workflow.pointers.get(LIVE)
        if live is None or workflow.versions[-1].version not in live.before:  # it is held, or was turned back
            seen.append(workflow.versions[-1])
        if any(each.plan == self.plan for each in (seen if how.hold else seen[:1])):
            return ""
        texts = [
            late_text(name, each.version, each.plan.hex(), self.if_version, self.if_hash) for each in seen
        ]
        return texts[0] if all(texts) else ""

    def told(self) -> Told:
        held = " held" if self.how is not None and self.how.hold else ""
        signed = f"{SIGNED_BY}{', '.join(self.signers)}" if self.signers else ""
        return Told("registerWorkflow", name_of(self.workflow_id)[1], self.plan.hex()[:16] + held + signed)


class DropVersions(Own, frozen=True, tag=300):
    """Forget these versions, unless a label has come to need them."""

    feature_level = LABELS_LEVEL
    workflow_id: str
    numbers: list[int]

    def apply(self, t: Transition) -> Answer:
        state = t.state
        workflow = state.workflows.get(self.workflow_id)
        if workflow is None:
            return None
        going = set(self.numbers) - workflow.needed()
        for version in workflow.versions:
            state.definitions[version.plan].references -= version.version in going
        workflow.versions = [each for each in workflow.versions if each.version not in going]
        state.workflows[self.workflow_id] = workflow
        return None


class CountRefused(Own, frozen=True, tag=309):
    """The new version of a release has refused a start that the old one would have taken."""

    feature_level = LABELS_LEVEL
    workflow_id: str
    number: int
    start: str  # a digest of its idempotency key, or else of its id

    def apply(self, t: Transition) -> Answer:
        workflow = t.state.workflows.get(self.workflow_id)
        if workflow is not None and workflow.running is not None and workflow.running.number == self.number:
            counts = counts_of(t.state, self.workflow_id, self.number, self.start)
            if self.start not in counts.refused:
                counts.refused = (*counts.refused, self.start)[-_REFUSED_KNOWN:]
                counts.new.refused += 1
        return None


class DeleteWorkflow(Command, frozen=True, tag=12):
    """Remove a workflow with all its versions. Executions under way go on; from level 10 on so do its numbers."""

    workflow_id: str

    def apply(self, t: Transition) -> Answer:
        state = t.state
        workflow = state.workflows.drop(self.workflow_id)
        if workflow is None:
            return Refused("not_found", f"no workflow {self.workflow_id!r} is registered")
        for version in workflow.versions:
            state.definitions[version.plan].references -= 1
        for rows in state.more.values():
            rows.workflow_deleted(self.workflow_id)
        if state.level >= LABELS_LEVEL:
            if len(state.deleted_workflows) >= deleted_kept_max:
                _forget_deleted(state)
            state.deleted_workflows[self.workflow_id] = Deleted(
                workflow.versions[-1].version, workflow.moved, t.now
            )
        return None

    def told(self) -> Told:
        return Told("deleteWorkflow", name_of(self.workflow_id)[1])


def _forget_deleted(state: State) -> None:
    """A tenth at once: it looks at all rows."""
    rows = state.deleted_workflows
    counts = Counter(name_of(key)[0] for key in rows)
    count, tenant = max((count, tenant) for tenant, count in counts.items())
    for _, key in sorted((row.at, key) for key, row in rows.items() if name_of(key)[0] == tenant)[
        : count // 10 + 1
    ]:
        del rows[key]


class Configure(Own, frozen=True, tag=13):
    """Replace the replicated limits."""

    limits: Limits

    def apply(self, t: Transition) -> Answer:
        t.state.limits = self.limits
        return None
