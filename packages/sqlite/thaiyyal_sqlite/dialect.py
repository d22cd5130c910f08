"""The SQL dialect of SQLite."""

from __future__ import annotations

import sqlite3
from typing import Final

from thaiyyal_kit.sql.statements import Dialect, Statement


class _Sqlite(Dialect):
    name = "sqlite"
    quoted = r"""'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]"""
    quote = "`"  # SQLite treats a misspelt name in double quotes as a string.
    begin_reading = ("begin",)  # Queries use separate, read-only sessions.
    begin_writing = ("begin immediate",)
    now = "cast(strftime('%s', 'now') as integer)"
    create_keys = (
        "create table {0} (id text primary key, kept_until integer not null, result text, unique (kept_until, id)) "
        "without rowid",
    )
    claim_key = f"insert or ignore into {{0}} values (%(id)s, {now} + %(kept)s, null)"
    drop_keys = (
        f"delete from {{0}} where id in (select id from {{0}} where kept_until < {now} limit %(count)s)"
    )

    def is_complete(self, text: str, words: list[str]) -> bool:
        return sqlite3.complete_statement(text)

    def refusal(self, statement: Statement) -> str:
        if statement.words[0] in ("attach", "detach", "vacuum", "pragma"):
            return f"{statement.words[0].upper()} is not allowed: a step works on the tables of the connection's file"
        return ""


SQLITE: Final = _Sqlite()
