"""The SQL of PostgreSQL."""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Final

from thaiyyal_kit.sql.statements import Dialect, Statement

# A server that is set to 0 rounds floats. Poolers refuse this among the options of a login.
ALL_DIGITS: Final = "set extra_float_digits = 3"


def _comment(depth: int) -> str:
    """Comments may stand in comments."""
    return rf"/\*(?:(?!/\*|\*/).{'|' + _comment(depth - 1) if depth else ''})*\*/"


class _Postgres(Dialect):
    name = "postgres"
    quoted = r"""[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|\$(?P<tag>(?!\d)\w*)\$.*?\$(?P=tag)\$"""
    comment = rf"--[^\n\r]*|{_comment(8)}"
    begin_reading = ("begin read only",)
    # The transaction of a node that is cut off would hold its key against the next attempt.
    begin_writing = ("begin", "set local idle_in_transaction_session_timeout = '60s'")
    restore = ("set constraints all immediate", "reset role", "reset search_path")
    tidy = (
        "reset all",
        "reset role",
        "discard temp",
        "discard sequences",
        "select pg_advisory_unlock_all()",
        ALL_DIGITS,
    )
    now = "extract(epoch from now())::bigint"
    create_keys = (
        "create table {0} (id text primary key, kept_until bigint not null, result text)",
        "create index on {0} (kept_until)",
    )
    claim_key = f"insert into {{0}} values (%(id)s, {now} + %(kept)s, null) on conflict do nothing"
    drop_keys = (
        "delete from {0} where id = any(array("
        f"select id from {{0}} where kept_until < {now} limit %(count)s for update skip locked))"
    )

    def is_complete(self, text: str, words: list[str]) -> bool:
        return ("begin", "atomic") not in pairwise(words) or words.count("end") > words.count("case")

    def refusal(self, statement: Statement) -> str:
        words = statement.words
        if words[0] == "vacuum" or words[:2] == ("prepare", "transaction"):
            return f"{words[0].upper()} cannot be part of a transaction: use postgres.command"
        return ""

    def as_key(self, value: Any) -> Any:
        """A text takes the type of its column: 0.1 as a `real` is not the number 0.1."""
        return str(value) if isinstance(value, float) else value


POSTGRES: Final = _Postgres()
