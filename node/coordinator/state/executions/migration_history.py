"""Reads from an execution's journal which versions of its workflow it ran on."""

from __future__ import annotations

from typing import NamedTuple

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import MIGRATED, EntryKind, operation_of


class PastMigration(NamedTuple):
    """One migration of an execution. `place` is the index of its journal entry, and `at` is cluster time."""

    place: int
    at: float
    from_version: int | None


def migrations_of(x: Execution) -> list[PastMigration]:
    """Return the execution's migrations, oldest first. Those of the execution that it was forked from are left out."""
    return [
        PastMigration(place, entry.at, about.get("from_version"))
        for place, entry in enumerate(x.journal if x.migrated is not None else ())
        if entry.kind == EntryKind.OPERATION
        and entry.at >= x.created_at
        and (about := operation_of(entry))["event"] == MIGRATED
    ]
