"""What tenants say of marked data: their classes, and marks that are kept beside workflows. From feature level 8 on.

The commands that change them are in node/features; starts and readers look here.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table
from node.language.messages import BUILT_IN_CLASSES, WorkflowClassification


class DataClass(Struct, array_like=True, frozen=True):
    """A class of a tenant."""

    keep_s: float | None = None  # after the end of an execution; None: as long as the history
    needs_reason: bool = False  # it opens only for who says why
    about: str = ""


class DataClasses(Rows[tuple[str, str], DataClass]):
    """By tenant and name. The built-in ones have a row once they are changed."""

    __slots__ = ()

    def named(self, tenant: str, name: str) -> DataClass | None:
        """None: the tenant has no such class."""
        return self.get((tenant, name)) or (_DEFAULT_CLASS if name in BUILT_IN_CLASSES else None)


_DEFAULT_CLASS: Final = DataClass()

CLASSES: Final = Table(
    "data_classes", "tenant TEXT, name TEXT, row BLOB", DataClasses, home="tenant", at="classes"
)
STORED_CLASSIFICATIONS: Final = Table(
    "data_marks",
    "tenant TEXT, workflow TEXT, row BLOB",
    Rows[tuple[str, str], WorkflowClassification],
    home="tenant",
    at="marks",
)
"""They count together with those that the workflow has itself."""
