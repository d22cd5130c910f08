"""DuckDB setup and SQL helpers for the analytics processes.

Every database has one thread and limited memory, downloads nothing, and reads its tables from Parquet files.
DuckDB is imported on first use, because most of the ingester's jobs do not need it.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING

from node.features.analytics import limits
from node.features.analytics.schema import TableSchema
from node.features.analytics.store.parts import TablePart

if TYPE_CHECKING:
    import duckdb

type Connection = duckdb.DuckDBPyConnection


def duckdb_error() -> type[Exception]:
    """Return `duckdb.Error`. An `except` clause calls this only after an exception was raised."""
    import duckdb

    return duckdb.Error


def connect() -> Connection:
    """Open an in-memory database. It cannot spill to disk until `spill_into` is called."""
    import duckdb

    connection = duckdb.connect(
        config={
            "threads": 1,
            "async_threads": 0,
            # The rest is for memory that DuckDB does not count.
            "memory_limit": f"{limits.query_memory_bytes_max * 5 // 8}B",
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
    """Set the folder for temporary data that does not fit in memory."""
    connection.execute(f"SET temp_directory = {sql_literal(folder / 'spill')}")


def sql_literal(text: object) -> str:
    """Return an SQL string literal, for places where a parameter is not allowed."""
    pieces = ["'" + piece.replace("'", "''") + "'" for piece in str(text).split("\0")]
    return pieces[0] if len(pieces) == 1 else f"({' || chr(0) || '.join(pieces)})"


def sql_literals(texts: Iterable[object]) -> str:
    """Return comma-separated SQL string literals."""
    return ", ".join(map(sql_literal, texts))


def column_list(table: TableSchema) -> str:
    """Return the table's quoted column names for a SELECT."""
    return ", ".join(f'"{column.name}"' for column in table.columns)


def select_from_parts(table: TableSchema, parts: Iterable[TablePart], folder: Path | None = None) -> str:
    """Return a SELECT of a table's rows in these parts, with the columns that this version knows.

    Pass `folder` if the files are not in their final location.
    """
    files = [
        (file.columns, str(part.path(table.name) if folder is None else folder / part.file_name(table.name)))
        for part in parts
        for file in part.files
        if file.table == table.name
    ]
    files.sort(
        key=lambda file: file[0]
    )  # Otherwise the parts stay in order, so that a merge need not sort them.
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
