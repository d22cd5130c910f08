"""The tables that one query sees: views of the files that its caller may read, in a private database."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from node.features.analytics.process.engine import (
    Connection,
    select_from_parts,
    spill_into,
    sql_literal,
    sql_literals,
)
from node.features.analytics.schema import TABLES
from node.features.analytics.store.parts import TablePart


class AnalyticsViews:
    """Defines the views `executions`, `steps` and `waits` on a restricted connection.

    The connection can open only the parts and the files in `work`, and its settings are locked. User SQL must still be
    validated first (sql_validation.py), because it could write to the files that it may read.
    """

    def __init__(
        self,
        connection: Connection,
        work: Path,
        parts: Sequence[TablePart],
        *,
        now: float,
        workflows: Sequence[tuple[str, str]] | None = None,
        is_ours: bool = False,
    ) -> None:
        """Create the views.

        If the parts contain hidden workflows, `workflows` lists the visible (tenant, ID) pairs. `is_ours` means that no
        user SQL will run.
        """
        self.connection = connection
        self.work = work
        """An empty folder that is deleted afterwards. A file written to `work / "out"` is streamed to the caller."""
        self.parts = parts
        self.now = now
        """The current cluster time."""
        self.is_whole = workflows is None
        """Whether the caller may read every row of `parts`."""
        spill_into(connection, work)
        paths = [part.path(file.table) for part in parts for file in part.files]
        connection.execute(
            f"SET allowed_paths = [{sql_literals(paths)}]; SET allowed_directories = [{sql_literal(work)}]"
        )
        connection.execute("SET enable_external_access = false; SET lock_configuration = true")
        for table in TABLES:
            rows = select_from_parts(table, parts if workflows is None or workflows else ())
            if workflows:
                # OFFSET makes this filter run before the query's own conditions, which could otherwise leak hidden
                # rows.
                rows = f"SELECT * FROM ({rows}) WHERE {_workflow_filter(workflows)} {'' if is_ours else 'OFFSET 0'}"  # noqa: S608
            connection.execute(f"CREATE VIEW {table.name} AS {rows}")

    def rows(self, sql: str, *values: Any) -> list[tuple[Any, ...]]:
        """Run an internal SQL statement and return its rows. Select times with `epoch`, and pass them with
        `to_timestamp`.
        """
        return self.connection.execute(sql, list(values)).fetchall()


def _workflow_filter(workflows: Sequence[tuple[str, str]]) -> str:
    by_tenant: dict[str, list[str]] = {}
    for tenant, workflow in workflows:
        by_tenant.setdefault(tenant, []).append(workflow)
    return " OR ".join(
        f"(tenant = {sql_literal(tenant)} AND workflow IN ({sql_literals(names)}))"
        for tenant, names in by_tenant.items()
    )
