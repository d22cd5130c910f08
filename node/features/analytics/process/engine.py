"""DuckDB as all our processes have it: one thread, bounded memory, nothing fetched, and tables made of files."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from pathlib import Path

import duckdb

from node.features.analytics import limits
from node.features.analytics.schema import TableSchema
from node.features.analytics.store.parts import TablePart

Connection = duckdb.DuckDBPyConnection


def connect() -> Connection:
    """A database in memory. It has no place to put things aside before `spill_into`."""
    connection = duckdb.connect(
        config={
            "threads": 1,
            "async_threads": 0,
            "memory_limit": f"{limits.query_memory_bytes_max * 5 // 8}B",  # the rest is not counted by DuckDB
            "temp_directory": "",
            "max_temp_directory_size": f"{limits.query_disk_bytes_max}B",
            "autoinstall_known_extensions": False,
            "autoload_known_extensions": False,
            "allow_community_extensions": False,
            "allow_persistent_secrets": False,
            "python_enable_replacements": False,
            "enable_external_file_cache": False,
        }
    )
    connection.execute("SET TimeZone = 'UTC'; SET Calendar = 'gregorian'; SET enable_progress_bar = false")
    return connection


def spill_into(connection: Connection, folder: Path) -> None:
    """For what does not fit into memory."""
    connection.execute(f"SET temp_directory = {sql_literal(folder / 'spill')}")


def sql_literal(text: object) -> str:
    """As a literal of SQL, where no parameter can stand."""
    pieces = ["'" + piece.replace("'", "''") + "'" for piece in str(text).split("\0")]
    return pieces[0] if len(pieces) == 1 else f"({' || chr(0) || '.join(pieces)})"


def sql_literals(texts: Iterable[object]) -> str:
    """The same of several, with commas."""
    return ", ".join(map(sql_literal, texts))


def column_list(table: TableSchema) -> str:
    """For a SELECT."""
    return ", ".join(f'"{column.name}"' for column in table.columns)


def select_from_parts(table: TableSchema, parts: Iterable[TablePart], folder: Path | None = None) -> str:
    """A SELECT of the table, with the columns that this version knows. `folder`: where the files are, if not in their
    places."""
    files = sorted(
        (file.columns, str(part.path(table.name) if folder is None else folder / part.file_name(table.name)))
        for part in parts
        for file in part.files
        if file.table == table.name
    )
    selects = [
        f"SELECT {_first_columns(table, count)} FROM read_parquet([{sql_literals(path for _, path in alike)}], "  # noqa: S608
        "hive_partitioning = false)"
        for count, alike in groupby(files, key=lambda file: file[0])
    ]
    return " UNION ALL ".join(selects) or f"SELECT {_first_columns(table, 0)} WHERE false"


def _first_columns(table: TableSchema, count: int) -> str:
    return ", ".join(
        f'"{column.name}"' if at < count else f'NULL::{column.type} AS "{column.name}"'
        for at, column in enumerate(table.columns)
    )
