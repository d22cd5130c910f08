"""The tables as one inquiry has them: views of the files that its caller may read, in a database of its own."""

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
    """`executions`, `steps` and `waits` are views of `connection`, which opens no other file but those in `work`, and
    whose settings are locked. Users' own SQL is checked first (statement.py): it could write to what it may read."""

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
        """`workflows`: (tenant, id) of all that are to be seen, where the parts have others too. `is_ours`: no SQL of a
        user is run."""
        self.connection = connection
        self.work = work
        """An empty folder, which is deleted afterwards. What is to be sent as a stream is written to `work / "out"`."""
        self.parts = parts
        self.now = now
        """Cluster time."""
        self.is_whole = workflows is None
        """The caller may read every row of `parts`."""
        spill_into(connection, work)
        paths = [part.path(file.table) for part in parts for file in part.files]
        connection.execute(
            f"SET allowed_paths = [{sql_literals(paths)}]; SET allowed_directories = [{sql_literal(work)}]"
        )
        connection.execute("SET enable_external_access = false; SET lock_configuration = true")
        for table in TABLES:
            rows = select_from_parts(table, parts if workflows is None or workflows else ())
            if workflows:
                # OFFSET keeps a query's own conditions from seeing a row before this one does: they could tell of it
                rows = f"SELECT * FROM ({rows}) WHERE {_workflow_filter(workflows)} {'' if is_ours else 'OFFSET 0'}"  # noqa: S608
            connection.execute(f"CREATE VIEW {table.name} AS {rows}")

    def rows(self, sql: str, *values: Any) -> list[tuple[Any, ...]]:
        """Of a statement of our own. A time is to be selected as a number, by `epoch`, and given by `to_timestamp`."""
        return self.connection.execute(sql, list(values)).fetchall()


def _workflow_filter(workflows: Sequence[tuple[str, str]]) -> str:
    by_tenant: dict[str, list[str]] = {}
    for tenant, workflow in workflows:
        by_tenant.setdefault(tenant, []).append(workflow)
    return " OR ".join(
        f"(tenant = {sql_literal(tenant)} AND workflow IN ({sql_literals(names)}))"
        for tenant, names in by_tenant.items()
    )
