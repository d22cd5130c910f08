"""Writes Parquet and CSV exports, and has the helpers that all export formats share. Runs in a reader process."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from node.errors import TooLarge
from node.features.analytics.exchange import limits
from node.features.analytics.process.engine import column_list, sql_literal
from node.features.analytics.process.tables import AnalyticsViews
from node.features.analytics.schema import EXECUTIONS, TEST_RUN, TableSchema
from node.language.v2.formats.csv_writing import write_table

_BATCH_ROWS: Final = 2000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class ExportSelection:
    """Selects the executions of one workflow, or of all, that ended in a period. Test runs are excluded."""

    def __init__(self, tables: AnalyticsViews, workflow: str | None, since: float, until: float) -> None:
        self.tables = tables
        self._workflow = workflow
        self._period = ((">=", since), ("<", until))

    def subquery(self, table: TableSchema, *, of_any_workflow: bool = False) -> str:
        """Return a subquery for the table's selected rows, to use after FROM."""
        conditions = [f"kind <> {sql_literal(TEST_RUN)}"]
        conditions += [
            f"{table.ended} {operator} to_timestamp({at!r})"
            for operator, at in self._period
            if math.isfinite(at)
        ]
        if self._workflow is not None and not of_any_workflow:
            conditions.append(f"workflow = {sql_literal(self._workflow)}")
        return f"(SELECT * FROM {table.name} WHERE {' AND '.join(conditions)})"  # noqa: S608

    def batches(self, sql: str) -> Iterator[list[tuple[Any, ...]]]:
        """Run an internal SQL statement and yield its rows in batches."""
        found = self.tables.connection.execute(sql)
        while batch := found.fetchmany(_BATCH_ROWS):
            yield batch

    def rows(self, sql: str) -> Iterator[tuple[Any, ...]]:
        """Run an internal SQL statement and yield its rows one at a time."""
        for batch in self.batches(sql):
            yield from batch


def write_texts(path: Path, texts: Iterable[str]) -> None:
    """Write strings to a file. Raises TooLarge above `export_bytes_max`."""
    size = 0
    with path.open("wb") as file:
        for text in texts:
            size += file.write(text.encode())
            _check_size(size)


def _check_size(size: int) -> None:
    if size > limits.export_bytes_max:
        text = f"the export has more than {limits.export_bytes_max} bytes (limit: export_bytes_max)"
        raise TooLarge(f"{text}; export fewer days at a time, or use `thaiyyal-node analytics sync`")


def format_timestamp(microseconds: int) -> str:
    """Format a time as ISO 8601, as XES and OCEL require."""
    return (_EPOCH + timedelta(microseconds=microseconds)).isoformat(timespec="microseconds")


def write_parquet(selection: ExportSelection, table: TableSchema, path: Path) -> int:
    """Write the selected rows as Parquet, in no particular order, and return their count. Raises TooLarge."""
    tables = selection.tables
    files = [file for part in tables.parts for file in part.files if file.table == table.name]
    # COPY has no size limit, so estimate the size first.
    if (size := sum(file.bytes for file in files)) > limits.export_bytes_max:
        [(count,)] = tables.rows(f"SELECT count(*) FROM {selection.subquery(table)}")  # noqa: S608
        _check_size(size * count // sum(file.rows for file in files))
    select = f"SELECT {column_list(table)} FROM {selection.subquery(table)}"  # noqa: S608
    [(count,)] = tables.rows(f"COPY ({select}) TO {sql_literal(path)} (FORMAT parquet, COMPRESSION zstd)")
    _check_size(path.stat().st_size)
    return int(count)


def write_csv(selection: ExportSelection, table: TableSchema, path: Path) -> int:
    """Write the selected rows as CSV, and return their count.

    Lists and maps are written as JSON. Text that a spreadsheet would run as a formula is prefixed with `'`.
    """
    names, count = [column.name for column in table.columns], 0
    cells = ", ".join(_cell(f'"{column.name}"', column.type) for column in table.columns)
    order = f"chosen.{table.ended}, {table.execution}" + (
        "" if table is EXECUTIONS else ", seq, chosen.ended_at"
    )

    def lines() -> Iterator[str]:
        nonlocal count
        yield write_table([], names, delimiter=",", header=True, guard_formulas=True)
        for batch in selection.batches(
            f"SELECT {cells} FROM {selection.subquery(table)} chosen ORDER BY {order}"  # noqa: S608
        ):
            count += len(batch)
            rows = [dict(zip(names, row, strict=True)) for row in batch]
            yield write_table(rows, names, delimiter=",", header=False, guard_formulas=True)

    write_texts(path, lines())
    return count


def _cell(column: str, kind: str) -> str:
    if kind == "TIMESTAMPTZ":
        return f"strftime({column}::TIMESTAMP, '%Y-%m-%dT%H:%M:%S.%fZ')"
    if kind == "BIGINT":  # Workflow numbers have only 53 bits. Text is safe because no value is negative.
        return f"{column}::VARCHAR"
    return f"to_json({column})::VARCHAR" if kind.endswith(("]", ")")) else column
