"""Assigns the attempts and waits of a migrated execution to the workflow version on which they happened."""

from __future__ import annotations

from collections.abc import Sequence

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.migration_history import migrations_of
from node.features.analytics.schema import ExecutionRow, RowBatch, StepRow, WaitRow


def assign_versions(rows: RowBatch, execution_row: ExecutionRow, x: Execution) -> None:
    """Set the versions in the execution's row, and in its steps and waits, which are the last ones in `rows`."""
    for migration in reversed(migrations_of(x)):
        execution_row.migrated_from = migration.from_version
        until_us = int(migration.at * 1e6 + 0.5)
        _assign(rows.steps, x.id, until_us, migration.from_version)
        _assign(rows.waits, x.id, until_us, migration.from_version)


def _assign(table: Sequence[StepRow | WaitRow], id: str, until_us: int, version: int | None) -> None:
    for row in reversed(table):
        if row.execution_id != id:
            break
        if row.ended_at <= until_us:
            row.version = version
