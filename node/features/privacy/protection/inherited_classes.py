"""Carries the data classes of a workflow version over to other versions, so that a rollback reveals nothing.

From feature level 21 on, a version that has been released passes its classification on to all older versions. A version
that was rolled back also passes it on to newer ones, which may have been derived from its predecessor. This lasts until
someone deletes the workflow's stored classification.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import reduce
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from node.authorization.tenants import key_of, name_of
from node.coordinator.state.resources.workflows import StoredWorkflow
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.features.privacy.protection.data_classes import CLASSES
from node.language.messages import WorkflowClassification
from node.schema.feature_levels import LEVEL_0_24
from node.values.classified_inputs import merge_classifications
from thaiyyal.api.workflows.names import LIVE


class ClassSource(Struct, frozen=True, array_like=True):
    """A version that passes its classification on."""

    version: int
    is_rolled_back: bool
    marks: WorkflowClassification


class Inheritance(Struct, frozen=True, array_like=True):
    """The facts about a workflow's inherited classes that its versions do not show."""

    removed_up_to: int = 0  # Versions up to this one pass nothing on.
    deleted: ClassSource | None = None  # All deleted versions that still pass their classes on, merged.


class InheritanceRows(Rows[tuple[str, str], Inheritance]):
    """The table by tenant and workflow. `known` caches each workflow's sources, and is not replicated."""

    __slots__ = ("known",)

    def __init__(self) -> None:
        super().__init__()
        self.known: dict[str, tuple[object, list[ClassSource]]] = {}

    def resource_deleted(self, tenant: str, kind: str, name: str) -> None:
        if kind == "workflow":
            self.drop((tenant, name))
            self.known.pop(key_of(tenant, name), None)


INHERITANCE: Final = Table(
    "inherited_classes", "tenant TEXT, workflow TEXT, row BLOB", InheritanceRows, home="tenant"
)
_NONE: Final = Inheritance()


def inherited_classification(
    state: State, tenant: str, workflow_id: str, plan: bytes | None
) -> WorkflowClassification | None:
    """Return the classification that the plan with this hash inherits, or for None, that any version may inherit."""
    sources = class_sources(state, tenant, workflow_id)
    if not sources:
        return None
    versions = state.workflows[key_of(tenant, workflow_id)].versions
    if plan is None:
        own = versions[0].version - versions[0].is_rolled_back
    else:  # An inline definition, or a deleted version, counts as a new version.
        own = next((each.version for each in reversed(versions) if each.has_plan(plan)), 1 << 62)
    found = [
        effective_classification(state, tenant, each.marks)
        for each in sources
        if each.version > own or (each.is_rolled_back and each.version != own)
    ]
    return reduce(merge_classifications, found, None)


def effective_classification(
    state: State, tenant: str, written: WorkflowClassification
) -> WorkflowClassification | None:
    """Return a definition's classification without the `class` keys that are editor data."""
    if written.has_definite_tags:
        return written
    steps = {
        id: known
        for id, classes in written.steps.items()
        if (known := tuple([name for name in classes if CLASSES.of(state).named(tenant, name) is not None]))
    }
    return replace(written, steps=steps) if steps else None


def class_sources(state: State, tenant: str, workflow_id: str) -> list[ClassSource]:
    """Return the versions that pass classes on, without those that a newer one repeats. The result is cached."""
    key = key_of(tenant, workflow_id)
    workflow = state.workflows.get(key) if state.vault.has_class_keys and state.level >= LEVEL_0_24 else None
    if workflow is None:
        return []
    table = INHERITANCE.of(state)
    row, known = table.get((tenant, workflow_id), _NONE), table.known.get(key)
    if known is None or known[0] != (workflow.moved, row, workflow.versions):
        sources = [] if row.deleted is None else [row.deleted]
        for each in reversed(_sources_in(state, workflow, row)):
            if not any(
                each.marks == other.marks
                and each.is_rolled_back <= other.is_rolled_back
                and other is not row.deleted
                for other in sources
            ):
                sources.append(each)
        known = table.known[key] = (workflow.moved, row, list(workflow.versions)), sources
    return known[1]


def _sources_in(state: State, workflow: StoredWorkflow, row: Inheritance) -> list[ClassSource]:
    """Return the released versions that have a classification, oldest first. A staged version affects no other."""
    live = workflow.effective_labels.get(LIVE)
    released = {move.old for move in workflow.moves if 0 < move.new < move.old}
    released.update(live.before if live else (), [workflow.running.new] if workflow.running else ())
    return [
        ClassSource(each.version, each.is_rolled_back, replace(marks, hosts={}))
        for each in workflow.versions
        if each.has_marks
        and each.version > row.removed_up_to
        and (each.is_rolled_back or each.version in released or each.version <= workflow.current.version)
        and (marks := state.definitions[each.plan].plan.marks) is not None
    ]


def stop_inheritance(state: State, tenant: str, workflow_id: str) -> bool:
    """Stop the existing versions from passing their classes on, and return whether any did."""
    if inherited_classification(state, tenant, workflow_id, None) is None:
        return False
    sources = class_sources(state, tenant, workflow_id)
    INHERITANCE.of(state)[tenant, workflow_id] = Inheritance(max(each.version for each in sources))
    return True


def retain_classes(state: State, key: str, numbers: Collection[int]) -> None:
    """Record the classes that these versions pass on, before the versions are deleted."""
    if state.level < LEVEL_0_24:
        return
    workflow, row = state.workflows[key], INHERITANCE.of(state).get(name_of(key), _NONE)
    oldest = min(each.version for each in workflow.versions if each.version not in numbers)
    for each in _sources_in(state, workflow, row):
        if each.version in numbers and (each.is_rolled_back or each.version > oldest):
            earlier = row.deleted or each
            merged = ClassSource(
                max(each.version, earlier.version),
                each.is_rolled_back or earlier.is_rolled_back,
                merge_classifications(each.marks, earlier.marks) or each.marks,
            )
            row = INHERITANCE.of(state)[name_of(key)] = replace(row, deleted=merged)
