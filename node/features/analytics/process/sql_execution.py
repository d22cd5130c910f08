"""Runs a user's SELECT statement and converts its rows to JSON."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

import duckdb

from node.errors import RequestInvalid, TooLarge
from node.features.analytics import limits
from node.features.analytics.process.sql_validation import QUERY_INVALID, validate_select
from node.features.analytics.process.tables import AnalyticsViews

_SYSTEM_ERRORS: Final = (duckdb.OutOfMemoryException, duckdb.IOException, duckdb.FatalException)
_BATCH_ROWS: Final = 200
_NON_FINITE_NUMBER: Final = re.compile(rb'("(?:[^"\\]|\\.)*")|-?(?:NaN|Infinity)')


def run_select(
    tables: AnalyticsViews, sql: str, rows_max: int, params: Mapping[str, Any] | None = None
) -> tuple[list[tuple[str, str]], bytes, int]:
    """Return the (name, type) of each column, the rows as a JSON array of arrays, and the row count.

    Raises RequestInvalid or TooLarge.
    """
    try:
        statement = validate_select(tables.connection, sql)
        values = _parameter_values(tables, statement, params or {})
        relation = tables.connection.sql(statement, params=values or None)
        columns = [(name, str(kind)) for name, kind in zip(relation.columns, relation.types, strict=True)]
        cells = ", ".join(_cell(f"#{at}", kind) for at, (_, kind) in enumerate(columns, 1))
        # query() accepts no parameters.
        source = f"({_strip_semicolon(statement)}\n)" if values else "query(?)"
        lines = f"SELECT json_array({cells})::VARCHAR FROM {source} LIMIT {rows_max + 1}"  # noqa: S608
        found = tables.connection.execute(lines, values or [statement])
        rows: list[bytes] = []
        size = 0
        while batch := found.fetchmany(_BATCH_ROWS):
            rows += [row[0].encode() for row in batch]
            size += sum(map(len, rows[-len(batch) :]))
            _check_size(len(rows), size, rows_max)
    except _SYSTEM_ERRORS:
        raise
    except duckdb.Error as error:
        raise RequestInvalid(_describe_error(error), code=QUERY_INVALID) from error
    text = b"[" + b",".join(rows) + b"]"
    if b"NaN" in text or b"Infinity" in text:
        text = _NON_FINITE_NUMBER.sub(lambda found: found[1] or b"null", text)
    return (
        [(name, kind.replace("TIMESTAMP WITH TIME ZONE", "TIMESTAMPTZ")) for name, kind in columns],
        text,
        len(rows),
    )


def _parameter_values(tables: AnalyticsViews, statement: str, params: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of the parameters that the statement uses. Names are case-insensitive."""
    [parsed] = tables.connection.extract_statements(statement)
    given = {name.lower(): value for name, value in params.items()}
    if len(given) < len(params):
        raise RequestInvalid("two names in `params` differ only in case; rename one", code=QUERY_INVALID)
    for name in sorted(parsed.named_parameters):
        if name.isdigit():
            raise RequestInvalid(
                "parameters must be named: write $name, and give it in `params`", code=QUERY_INVALID
            )
        if name.lower() not in given:
            raise RequestInvalid(
                f"the query uses ${name[:100]}; give its value in `params`", code=QUERY_INVALID
            )
    return {name: given[name.lower()] for name in parsed.named_parameters}


def _strip_semicolon(statement: str) -> str:
    """Return the statement up to its semicolon. It is a single statement, so only comments can follow."""
    data = statement.encode()
    for at, kind in duckdb.tokenize(statement):  # Token offsets are in bytes.
        if kind == duckdb.token_type.operator and data[at : at + 1] == b";" and _has_keyword(data[:at]):
            return data[:at].decode()
    return statement


def _has_keyword(data: bytes) -> bool:
    return any(kind == duckdb.token_type.keyword for _, kind in duckdb.tokenize(data.decode()))


def _cell(column: str, kind: str) -> str:
    if kind.startswith("TIMESTAMP") and not kind.endswith("]"):
        return f"strftime({column}::TIMESTAMP, '%Y-%m-%dT%H:%M:%S.%fZ')"
    return f"epoch({column})" if kind == "INTERVAL" else column


def _check_size(rows: int, size: int, rows_max: int) -> None:
    advice = "aggregate the rows or add a LIMIT; `thaiyyal-node analytics export` writes all rows to a file"
    if rows > rows_max:
        raise TooLarge(f"the result has more than {rows_max} rows (limit: answer_rows_max): {advice}")
    if size > limits.answer_bytes_max:
        raise TooLarge(
            f"the result has more than {limits.answer_bytes_max} bytes (limit: answer_bytes_max): {advice}"
        )


def _describe_error(error: duckdb.Error) -> str:
    text = str(error).strip()
    if "json_array(" in text:  # A position in the wrapper statement would not help the user.
        text = text.partition("\n\nLINE ")[0]
    return text[:2000]
