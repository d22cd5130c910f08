"""Tenants' data classes, and the classifications stored outside workflow definitions.

The commands that change them are in the other components. They apply when an execution starts or is read.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from node.authorization.tenants import name_of
from node.coordinator.state.references import Reference
from node.coordinator.state.state import State
from node.coordinator.state.tables import Table, VersionedRows
from node.language.messages import BUILT_IN_CLASSES, WorkflowClassification
from node.values.classified_inputs import classes_in


class DataClass(Struct, array_like=True, frozen=True):
    """The settings of a tenant's data class."""

    keep_s: float | None = None  # retention after an execution ends; None: as long as the history
    needs_reason: bool = False  # a reader must give a reason to decrypt
    about: str = ""


class DataClasses(VersionedRows[tuple[str, str], DataClass]):
    """The table of data classes, by tenant and name. A built-in class has a row only once it is changed."""

    __slots__ = ()

    def named(self, tenant: str, name: str) -> DataClass | None:
        """Return the tenant's data class with this name, or None."""
        return self.get((tenant, name)) or (_DEFAULT_CLASS if name in BUILT_IN_CLASSES else None)

    def target_version(self, tenant: str, name: str) -> object:
        return self.get((tenant, name))


class StoredClassifications(VersionedRows[tuple[str, str], WorkflowClassification]):
    """The table of classifications, by tenant and workflow."""

    __slots__ = ()

    def target_version(self, tenant: str, name: str) -> object:
        row = self.get((tenant, name))
        return (row.subjects, row.inputs, row.steps) if row is not None else None

    def references(self, state: State, tenant: str, kind: str, name: str | None) -> Iterable[Reference]:
        """Yield the data classes of the stored classifications, and of every version of the workflows."""
        if kind != "data class":
            return
        declared = [
            (name_of(key), marks)
            for key, workflow in state.workflows.items()
            for version in workflow.versions
            if (marks := state.definitions[version.plan].plan.marks) is not None
        ]
        for user, found in (("workflow", declared), ("classification of", self.items())):
            for (owner, id), marks in found:
                for each in classes_in(marks) if owner == tenant else ():
                    yield Reference(each, user, id, id, is_required=True)


_DEFAULT_CLASS: Final = DataClass()

CLASSES: Final = Table("data_classes", "tenant TEXT, name TEXT, row BLOB", DataClasses, home="tenant")
STORED_CLASSIFICATIONS: Final = Table(
    "data_marks", "tenant TEXT, workflow TEXT, row BLOB", StoredClassifications, home="tenant"
)
"""Classifications that apply in addition to those in the workflow definition."""
