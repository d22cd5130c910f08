"""An sqlite3 session that runs in its own thread. It opens only the given file and its journal."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from thaiyyal_kit.sql.columns import read_float
from thaiyyal_kit.sql.json_values import dump_json
from thaiyyal_kit.sql.sessions import Call, Refused
from thaiyyal_kit.sql.threads import Thread
from thaiyyal_kit.values import text_or_bytes
from thaiyyal_sqlite.dialect import SQLITE

value_bytes_max: Final = 64 << 20

_PRAGMAS: Final = frozenset(
    {"table_info", "table_xinfo", "table_list", "index_list", "index_info", "index_xinfo", "foreign_key_list"}
    | {"foreign_key_check", "integrity_check", "quick_check", "data_version", "page_size"}
)
_CODES: Final = {
    sqlite3.SQLITE_AUTH: "permission_denied",
    sqlite3.SQLITE_BUSY: "database_busy",
    sqlite3.SQLITE_CONSTRAINT: "constraint_violated",
    sqlite3.SQLITE_LOCKED: "database_busy",
    sqlite3.SQLITE_MISMATCH: "value_refused",
    sqlite3.SQLITE_READONLY: "read_only",
    sqlite3.SQLITE_TOOBIG: "value_refused",
}


class Session:
    _database: sqlite3.Connection

    def __init__(self, path: str, *, only_reads: bool) -> None:
        self.is_spent = False
        self._path, self._only_reads = path, only_reads
        self._thread = Thread()
        self._is_closed = False

    async def open(self, mode: str, timeout_s: float) -> None:
        """Open the database file. Raises sqlite3.Error."""
        try:
            await self._thread.run(self._open, mode, timeout_s)
        except BaseException:
            await self.close()
            raise

    async def run(self, calls: Sequence[Call]) -> None:
        try:
            await self._thread.run(self._run, calls)
        except sqlite3.Error as error:
            if str(error).startswith("Incorrect number of bindings"):
                text = "sql has a placeholder such as :name or ?; write each placeholder as %(name)s"
                raise Refused(text, "sql_failed") from error
            code = _CODES.get(getattr(error, "sqlite_errorcode", 0) & 0xFF, "sql_failed")
            raise Refused(
                str(error), "not_found" if str(error).startswith("no such table") else code
            ) from error

    async def roll_back(self) -> None:
        await self._thread.run(self._database.rollback)

    def is_alive(self) -> bool:
        """Return False if the file has been replaced or deleted."""
        try:
            return os.path.samestat(self._opened, os.stat(self._path))
        except OSError:
            return False

    async def close(self) -> None:
        self._is_closed = True
        await self._thread.end(lambda: self._database.close() if hasattr(self, "_database") else None)

    def _open(self, mode: str, timeout_s: float) -> None:
        address = f"{Path(self._path).as_uri()}?mode={mode}"
        made = self._database = sqlite3.connect(address, uri=True, timeout=timeout_s, isolation_level=None)
        self._opened = os.stat(self._path)
        made.text_factory = text_or_bytes
        made.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)
        made.setlimit(sqlite3.SQLITE_LIMIT_LENGTH, value_bytes_max)
        made.executescript("pragma foreign_keys = on; select 1 from sqlite_master limit 1")
        made.execute(f"pragma query_only = {self._only_reads:d}")
        made.set_authorizer(_authorize)
        made.set_progress_handler(lambda: self._is_closed, 100_000)

    def _run(self, calls: Sequence[Call]) -> None:
        cursor = self._database.cursor()
        try:
            for call in calls:
                if self._is_closed:
                    return
                self._call(cursor, call)
        finally:
            cursor.close()

    def _call(self, cursor: sqlite3.Cursor, call: Call) -> None:
        statement, answer, before = call.statement, call.answer, self._database.total_changes
        cursor.execute(
            statement.filled(lambda _: "?"), [_bound(name, call.values[name]) for name in statement.names]
        )
        if cursor.description:
            answer.name_columns(column[0] for column in cursor.description)
        for row in cursor:
            answer.add((read_float(each) if isinstance(each, float) else each for each in row), SQLITE)
        if self._database.total_changes != before and statement.words[0] not in ("create", "drop", "alter"):
            count, last = cursor.execute("select changes(), last_insert_rowid()").fetchone()
            answer.changed += count
            if statement.words[0] in ("insert", "replace") and "conflict" not in statement.words:
                answer.last_id = last
        answer.calls += 1


def _authorize(action: int, first: str | None, second: str | None, *_: str | None) -> int:
    is_refused = (
        action == sqlite3.SQLITE_ATTACH
        or (action == sqlite3.SQLITE_PRAGMA and (first or "").lower() not in _PRAGMAS)
        or (action == sqlite3.SQLITE_FUNCTION and second in ("load_extension", "fts3_tokenizer"))
    )
    return sqlite3.SQLITE_DENY if is_refused else sqlite3.SQLITE_OK


def _bound(name: str, value: Any) -> Any:
    if isinstance(value, datetime):  # Use the format of CURRENT_TIMESTAMP, so that comparisons work.
        return str(value.astimezone(UTC).replace(tzinfo=None))
    if isinstance(value, int) and not -(2**63) <= value < 2**63:
        raise Refused(
            f"%({name})s does not fit SQLite's 64-bit integers: pass it as a string", "value_refused"
        )
    return dump_json(value) if isinstance(value, dict | list) else value
