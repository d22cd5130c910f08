"""The SQL dialect of MySQL and MariaDB."""

from __future__ import annotations

from typing import Final

from thaiyyal_kit.sql.statements import Dialect, Statement

_IN_TRANSACTIONS: Final = ("insert", "update", "delete", "replace", "select", "with", "call", "do")


class _Mysql(Dialect):
    name = "mysql"
    quoted = r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|`[^`]*`"""
    comment = r"(?:--(?=\s|\Z)|#)[^\n]*|/\*(?!M?!).*?\*/"  # The server executes the contents of /*! */.
    quote = "`"
    text_type = "char"
    begin_reading = ("start transaction read only",)
    begin_writing = ("start transaction",)
    now = "unix_timestamp()"
    create_keys = (
        "create table {0} (id char(64) character set ascii primary key, kept_until bigint not null, "
        "result longtext character set utf8mb4, index (kept_until)) engine = InnoDB",
    )
    # `last_insert_id(0)` clears the id that the previous step generated.
    claim_key = f"insert ignore into {{0}} values (%(id)s, {now} + %(kept)s + last_insert_id(0), null)"
    drop_keys = f"delete from {{0}} where kept_until < {now} order by kept_until, id limit %(count)s"

    def only_reads(self, statement: Statement) -> bool:
        return super().only_reads(statement) and not {"outfile", "dumpfile"}.intersection(statement.words)

    def refusal(self, statement: Statement) -> str:
        first = statement.words[0]
        sets_variable = first == "set" and not {"autocommit", "password", "statement", "role"} & {
            *statement.words
        }
        if first in _IN_TRANSACTIONS or sets_variable or statement.words[:2] == ("create", "temporary"):
            return ""
        return f"{first.upper()} may not stay within a MySQL transaction: use mysql.command"


MYSQL: Final = _Mysql()
