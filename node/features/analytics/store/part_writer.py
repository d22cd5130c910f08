"""Writes parts from rows or from other parts.

These functions can raise OSError. Those that take a connection can also raise duckdb.Error.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from node.features.analytics.process.engine import Connection, column_list, select_from_parts, sql_literal
from node.features.analytics.schema import EXECUTIONS, TABLES, RowBatch, TableSchema, day_of
from node.features.analytics.store.number_set import ExecutionNumberSet
from node.features.analytics.store.parquet_writer import ParquetWriter
from node.features.analytics.store.parts import PartFile, TablePart
from node.system.disk import sha256_of, sync_path

_PARQUET: Final = "FORMAT parquet, COMPRESSION zstd, PARQUET_VERSION v2, ROW_GROUP_SIZE 122880"


class StagedPart(NamedTuple):
    """A part whose files are still in a working folder."""

    part: TablePart
    numbers: ExecutionNumberSet
    workflows: list[str]
    folder: Path


class PartBuilder:
    """Builds a part from rows, which must belong to one tenant and day, or to one log."""

    def __init__(self) -> None:
        self._writers = [(table, ParquetWriter(table)) for table in TABLES]
        self._tenant = ""
        self._numbers: list[int] = []
        self._workflows: set[str] = set()
        self._ends: list[int] = []  # The first and the last end time of each call of `add`.

    def add(self, rows: RowBatch) -> None:
        """Compress the rows of at least one execution."""
        for table, writer in self._writers:
            if table_rows := getattr(rows, table.name):
                writer.add(table_rows)
        self._tenant = rows.executions[0].tenant
        self._numbers += [row.number for row in rows.executions]
        self._workflows |= {row.workflow for row in rows.executions}
        ends = [row.ended_at for row in rows.executions]
        self._ends += min(ends), max(ends)

    def write(self, folder: Path, *, log: str = "") -> StagedPart:
        """Write the part's files to a working folder."""
        name, files = secrets.token_hex(8), []
        for table, writer in self._writers:
            if writer.rows:
                writer.write(path := folder / f"{name}.{table.name}.parquet")
                files.append(_describe_file(table, path, writer.rows))
        since, until = min(self._ends) / 1e6, max(self._ends) / 1e6
        part = TablePart(
            name, self._tenant, day_of(since), since, until, _number_sum(self._numbers), tuple(files), log
        )
        return StagedPart(part, ExecutionNumberSet(self._numbers), list(self._workflows), folder)


def write_rows(folder: Path, rows: RowBatch, *, log: str = "") -> StagedPart:
    """Write rows as a part. They must have at least one execution, and belong to one tenant and day, or to one log."""
    builder = PartBuilder()
    builder.add(rows)
    return builder.write(folder, log=log)


def _number_sum(numbers: Sequence[int]) -> int:
    return sum(number for number in numbers if number > 0)  # The numbers of moved_tenants.py would overflow.


def _describe_file(table: TableSchema, path: Path, rows: int) -> PartFile:
    return PartFile(table.name, rows, path.stat().st_size, sha256_of(path), len(table.columns))  # type: ignore[arg-type]


def rewrite_parts(
    connection: Connection,
    folder: Path,
    parts: Sequence[TablePart],
    *,
    source_folder: Path | None = None,
    without: str = "",
    changed: Mapping[str, str] | None = None,
) -> StagedPart | None:
    """Merge parts of one tenant and day into one part, sorted by workflow. Return None if nothing remains.

    `without` is an SQL condition for the executions to leave out. `changed` maps a table name to the content of a
    `REPLACE (…)` clause.
    """
    executions = f"({select_from_parts(EXECUTIONS, parts, source_folder)})"
    # Sorting doubles the time and the memory, and gains nothing if there is only one workflow.
    [(is_mixed,)] = connection.execute(f"SELECT min(workflow) < max(workflow) FROM {executions}").fetchall()  # noqa: S608
    selects = {}
    for table in TABLES:
        source = f"({select_from_parts(table, parts, source_folder)})"
        if without:
            source += f" WHERE {table.execution} NOT IN (SELECT id FROM {executions} WHERE {without})"  # noqa: S608
        replaced = (changed or {}).get(table.name)
        columns = f"* REPLACE ({replaced})" if replaced else column_list(table)
        order = "" if table is EXECUTIONS else ", seq"
        order = f" ORDER BY workflow, {table.ended}, {table.execution}{order}" if is_mixed else ""
        selects[table.name] = f"SELECT {columns} FROM {source}{order}"  # noqa: S608
    return write_selected(connection, folder, selects)


def write_selected(
    connection: Connection, folder: Path, selects: Mapping[str, str], *, log: str = ""
) -> StagedPart | None:
    """Write a part from one SELECT per table, each with all its columns. Return None if there are no executions."""
    name = secrets.token_hex(8)
    files = []
    for table in [table for table in TABLES if table.name in selects]:
        path = folder / f"{name}.{table.name}.parquet"
        [(count,)] = connection.execute(
            f"COPY ({selects[table.name]}) TO {sql_literal(path)} ({_PARQUET})"
        ).fetchall()
        if count:
            files.append(_describe_file(table, path, count))
        else:
            path.unlink()
        if not files:
            return None
    numbers, workflows, tenant, since, until = summarize_executions_file(
        connection, folder / f"{name}.executions.parquet"
    )
    part = TablePart(name, tenant, day_of(since), since, until, _number_sum(numbers), tuple(files), log)
    return StagedPart(part, ExecutionNumberSet(numbers), workflows, folder)


def summarize_executions_file(
    connection: Connection, executions: Path
) -> tuple[list[int], list[str], str, float, float]:
    """Return (numbers, workflows, tenant, first end time, last end time) of an executions file."""
    [(numbers, workflows, tenant, since, until)] = connection.execute(
        "SELECT list(number), list(DISTINCT workflow), min(tenant), epoch_us(min(ended_at)), epoch_us(max(ended_at)) "
        "FROM read_parquet(?, hive_partitioning = false)",
        [str(executions)],
    ).fetchall()
    return numbers, workflows, tenant, since / 1e6, until / 1e6


def move_into_place(written: StagedPart) -> None:
    """Durably move a part's files to their final location. They are not read until the catalog lists them."""
    part = written.part
    destination = part.path("executions").parent
    is_new = not destination.exists()
    destination.mkdir(mode=0o700, parents=True, exist_ok=True)
    for file in part.files:
        sync_path(written.folder / part.file_name(file.table))
        (written.folder / part.file_name(file.table)).rename(part.path(file.table))
    for folder in [destination, *destination.parents] if is_new else [destination]:
        sync_path(folder)
