"""The completed children that a live execution may still compensate.

Such a child is reopened from its history record, so retention must not delete that record, its definition or its
payloads. A row stays until the child ends again, or until no ancestor can compensate it any more.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from node.authorization.caller import DEFAULT_TENANT
from node.coordinator.state.resources.payloads import PayloadTable
from node.coordinator.state.tables import Rows, Table


class CompensableChild(Struct, array_like=True, frozen=True, gc=False):
    """A completed child. Its parent is live, or is such a child itself."""

    parent_id: str
    payloads: tuple[bytes, ...]
    tenant: str = DEFAULT_TENANT


class CompensableChildren(Rows[str, CompensableChild]):
    """The children by execution ID, with an index by parent. Each row holds a reference to its payloads."""

    __slots__ = ("_by_parent",)

    def __init__(self) -> None:
        super().__init__()
        self._by_parent: dict[str, set[str]] = {}

    def load(self, rows: Iterable[tuple[str, CompensableChild]]) -> None:
        """Load the rows, and build the index."""
        super().load(rows)
        for id, row in self.items():
            self._by_parent.setdefault(row.parent_id, set()).add(id)

    def __setitem__(self, id: str, row: CompensableChild) -> None:
        super().__setitem__(id, row)
        self._by_parent.setdefault(row.parent_id, set()).add(id)

    def __delitem__(self, id: str) -> None:
        parent_id = self[id].parent_id
        super().__delitem__(id)
        self._by_parent[parent_id].remove(id)
        if not self._by_parent[parent_id]:
            del self._by_parent[parent_id]

    def payloads_of(self, row: CompensableChild) -> Iterable[bytes]:
        return row.payloads

    def add(
        self,
        id: str,
        parent_id: str,
        names: Iterable[bytes],
        payloads: PayloadTable,
        tenant: str = DEFAULT_TENANT,
    ) -> None:
        """Retain a child that has just completed, with the named payloads."""
        self[id] = CompensableChild(
            parent_id, tuple([name for name in names if name in payloads.rows]), tenant
        )
        payloads.load_references(self[id].payloads)

    def release(self, id: str, payloads: PayloadTable) -> None:
        """Stop retaining an execution that has ended for good, and all its descendants."""
        ids = [id]
        while ids:
            id = ids.pop()
            ids += sorted(self._by_parent.get(id, ()))
            if (row := self.drop(id)) is not None:
                payloads.release(row.payloads, 0.0)


COMPENSABLE_CHILDREN: Final = Table(
    "compensable_children",
    "id TEXT, row BLOB",
    CompensableChildren,
    home="slice",
)
