"""The SQL dialect of PostgreSQL."""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Final

from thaiyyal_kit.sql.statements import Dialect, Statement
from thaiyyal_postgres.values import Untyped

APPLICATION_NAME: Final = "thaiyyal"

_TIDY: Final = (
    "reset all",
    "reset role",
    "discard temp",
    "discard sequences",
    # Behind a connection pooler, RESET ALL also discards the parameters of the login.
    "select pg_advisory_unlock_all(), set_config('client_encoding', 'UTF8', false), "
    f"set_config('application_name', '{APPLICATION_NAME}', false)",
)


def _comment(depth: int) -> str:
    """Return a pattern for a block comment with up to `depth` levels of nested comments."""
    return rf"/\*(?:(?!/\*|\*/).{'|' + _comment(depth - 1) if depth else ''})*\*/"


def _set_config(settings: dict[str, str], *, is_local: bool) -> str:
    return "select " + ", ".join(
        f"set_config('{name}', '{value}', {is_local})" for name, value in settings.items()
    )


class PostgresDialect(Dialect):
    """The dialect of one connection. Each transaction applies its settings, so none depends on the session."""

    name = "postgres"
    quoted = r"""[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|\$(?P<tag>(?!\d)\w*)\$.*?\$(?P=tag)\$"""
    comment = rf"--[^\n\r]*|{_comment(8)}"
    float_type = "float8"
    restore = ("set constraints all immediate", "reset role", "reset search_path")
    tidy = _TIDY
    # BEGIN and COMMIT end the command's implicit transaction, so that deferred triggers run before the reset.
    after_command = ("begin", "commit", *_TIDY)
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

    def __init__(self, time_zone: str) -> None:
        # A server with `extra_float_digits = 0` rounds floats.
        settings = {"TimeZone": time_zone.replace("'", "''"), "DateStyle": "ISO", "extra_float_digits": "3"}
        self.begin_reading = ("begin read only", _set_config(settings, is_local=True))
        # Without the timeout, a disconnected node would hold its key's lock and block the next attempt.
        timeout = {"idle_in_transaction_session_timeout": "60s"}
        self.begin_writing = ("begin", _set_config(settings | timeout, is_local=True))
        # A command such as VACUUM runs outside a transaction, so it needs session settings in the same request.
        self.before_command = ("begin", _set_config(settings, is_local=False), "commit")

    def is_complete(self, text: str, words: list[str]) -> bool:
        return ("begin", "atomic") not in pairwise(words) or words.count("end") > words.count("case")

    def refusal(self, statement: Statement) -> str:
        words = statement.words
        if words[0] == "vacuum" or words[:2] == ("prepare", "transaction"):
            return f"{words[0].upper()} cannot be part of a transaction: use postgres.command"
        return ""

    def as_key(self, value: Any) -> Any:
        """Send a float untyped, so that it takes its column's type.

        The `real` 0.1 is not equal to the `numeric` 0.1.
        """
        return Untyped(value) if isinstance(value, float) else value
