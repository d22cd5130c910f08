"""Parses just enough SQL to find statement boundaries, keywords and `%(name)s` placeholders."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final

from thaiyyal_kit.bounds import invalid

sql_chars_max: Final = 1 << 20

_PLACE: Final = re.compile(r"%\(([^()%'\"\n]+)\)s")
_PLAIN: Final = frozenset({"select", "with", "values", "insert", "update", "delete", "merge", "replace"})
_LASTING: Final = re.compile(
    r"set_config|advisory_lock|get_lock|\btemp(orary)?\b|(?<![@\w])@\w", re.IGNORECASE
)


@dataclass(frozen=True, slots=True)
class Statement:
    """A statement that is split at its placeholders, so that `len(texts) == len(names) + 1`."""

    texts: tuple[str, ...]
    names: tuple[str, ...]
    words: tuple[str, ...]  # The words outside quotes and comments, in lower case.
    may_last: bool  # True if a setting, lock or temporary table may remain in the session.

    def filled(self, place: Callable[[str], str]) -> str:
        pairs = zip(self.names, self.texts[1:], strict=True)
        return self.texts[0] + "".join(place(name) + text for name, text in pairs)

    def check(self, values: Mapping[str, Any], where: str = "parameters") -> None:
        for name in self.names:
            if name not in values:
                there = ", ".join(list(values)[:20]) or "nothing"
                raise invalid(f"sql has %({name})s, and {name} is not in {where}; there is {there}")


class Dialect:
    """The SQL syntax of one database. In the statements for idempotency keys, `{0}` is the name of their table."""

    name: str  # The package name.
    quoted: str  # A regular expression for string literals and quoted identifiers.
    comment = r"--[^\n]*|/\*.*?\*/"
    quote = '"'
    text_type = "text"
    float_type = "double"
    begin_reading: tuple[str, ...]
    begin_writing: tuple[str, ...]
    before_command: tuple[str, ...] = ()
    after_command: tuple[str, ...] = ()
    restore: tuple[str, ...] = ()  # Resets the settings that could hide the table of keys.
    # These statements reset the session. They are sent in one request with the end of the transaction, because a
    # connection pooler may send the next request to another server session.
    tidy: tuple[str, ...] = ()
    now: str  # An expression for the Unix time in seconds.
    create_keys: tuple[str, ...]
    claim_key: str  # Inserts the key %(id)s unless it exists. Waits for any transaction that holds the key.
    drop_keys: str  # Deletes at most %(count)s expired keys.

    def named(self, name: str) -> str:
        if not name or "\0" in name:
            raise invalid(f"{name!r} is not a valid table or column name")
        return self.quote + name.replace(self.quote, 2 * self.quote) + self.quote

    def table(self, name: str) -> str:
        return ".".join(map(self.named, name.split(".", 1)))

    def is_complete(self, text: str, words: list[str]) -> bool:
        """Return whether the `;` at the end of this text ends the statement."""
        return True

    def only_reads(self, statement: Statement) -> bool:
        """Return whether a read-only transaction is enough to prevent the statement from writing."""
        return statement.words[0] in ("select", "with", "values", "table", "show", "explain", "describe")

    def refusal(self, statement: Statement) -> str:
        """Return the reason why the statement cannot run in a transaction, or "" if it can."""
        return ""

    def as_key(self, value: Any) -> Any:
        """Convert a value that was read from a column to a parameter that compares equal to it."""
        return value


@lru_cache(maxsize=256)
def read(sql: str, dialect: Dialect, *, whole: bool = False) -> tuple[Statement, ...]:
    """Split SQL into one or more statements, or treat it as one if `whole` is set. Raises StepFailed."""
    if len(sql) > sql_chars_max or "\0" in sql:
        raise invalid("sql is longer than 1 MiB, or has a NUL character: give values as parameters")
    found = tuple(_statements(sql, dialect, whole))
    if not found:
        raise invalid("sql has no statement")
    return found


def _statements(sql: str, dialect: Dialect, whole: bool) -> Iterator[Statement]:
    tokens = rf"(?P<comment>{dialect.comment})|(?P<quoted>{dialect.quoted})|(?P<place>{_PLACE.pattern})"
    texts: list[str] = []
    names: list[str] = []
    words: list[str] = []
    start = at = 0
    for token in re.finditer(rf"{tokens}|(?P<word>\w[\w$]*)|(?P<end>;|\Z)", sql, re.DOTALL):
        kind, text = token.lastgroup, token[0]
        if kind == "word":
            words.append(text.lower())
        elif kind == "place":
            texts.append(sql[at : token.start()])
            names.append(text[2:-2])
            at = token.end()
        elif kind == "quoted" and (inside := _PLACE.search(text)):
            raise invalid(
                f"{inside[0]} is inside quotes: remove them, because a parameter is a complete value"
            )
        elif kind == "end" and (
            not text or (not whole and dialect.is_complete(sql[start : token.end()], words))
        ):
            if words:
                may_last = words[0] not in _PLAIN or bool(_LASTING.search(sql, start, token.end()))
                yield Statement((*texts, sql[at : token.start()]), tuple(names), tuple(words), may_last)
            texts, names, words = [], [], []
            start = at = token.end()
