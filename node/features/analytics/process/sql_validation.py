"""Validates that a user's SQL is a single SELECT that reads only the analytics tables.

The statement type is not enough, because `WITH x AS (COPY … TO 'file') SELECT 1` is a SELECT. So the whole syntax tree
is checked, and only constructs that are known to be read-only are allowed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

import duckdb
import msgspec

from node.errors import RequestInvalid
from node.features.analytics.process.engine import Connection

QUERY_INVALID: Final = "query_invalid"
_TABLES_HINT: Final = "the tables are executions, steps and waits"
_ALLOWED_NODES: Final = frozenset({"SELECT_NODE", "SET_OPERATION_NODE", "RECURSIVE_CTE_NODE", "CTE_NODE"})
_ALLOWED_TABLE_FUNCTIONS: Final = frozenset(
    {"range", "generate_series", "unnest", "repeat", "json_each", "json_tree"}
)
"""Table functions that build their rows only from their arguments."""
_FORBIDDEN_FUNCTIONS: Final = re.compile(
    r"json_(de)?serialize_.*|json_execute.*|current_setting|getenv|write_log|stats"
)
"""Functions that take SQL as a string, or reveal information about the process or about unfiltered rows."""
_NAME: Final = re.compile(r"[\w ]+")
_SYSTEM_TABLES: Final = re.compile(r"(duckdb|sqlite|pg|pragma)_.*")


def validate_select(connection: Connection, sql: str) -> str:
    """Validate the SQL and return its statement. Raises RequestInvalid, or duckdb.Error if it does not parse."""
    statements = connection.extract_statements(sql)
    if len(statements) != 1:
        raise _refusal(f"a query must be a single SELECT, but this has {len(statements) or 'no'} statements")
    [statement] = statements
    if statement.type != duckdb.StatementType.SELECT:
        if re.search(r"\bpivot\b", sql, re.IGNORECASE):
            raise _refusal("a PIVOT must list its columns, as in `ON status IN ('completed', 'failed')`")
        raise _refusal(
            f"a query must be a single SELECT, but this is {statement.type.name}: the tables are read-only"
        )
    [(text,)] = connection.execute("SELECT json_serialize_sql(?::VARCHAR)", [sql]).fetchall()
    try:
        tree = msgspec.json.decode(text)
    except msgspec.DecodeError, RecursionError:
        raise _refusal("the query is nested too deeply") from None
    if tree["error"]:
        raise _refusal(f"a query must be a single SELECT: {tree['error_message']}")
    for each in _objects(tree):
        _check(each)
    return str(statement.query)


def _objects(tree: Any) -> Iterator[dict[str, Any]]:
    stack = [tree]
    while stack:
        each = stack.pop()
        if isinstance(each, dict):
            yield each
            stack += each.values()
        elif isinstance(each, list):
            stack += each


def _check(each: dict[str, Any]) -> None:
    kind = each.get("type")
    if not isinstance(kind, str):
        return
    if kind.endswith("_NODE") and kind not in _ALLOWED_NODES:
        raise _refusal(
            f"a query must be a single SELECT, but this contains {kind.split('_')[0]}: the tables are read-only"
        )
    if (
        kind == "TABLE_FUNCTION"
        and (name := each["function"].get("function_name", "")).lower() not in _ALLOWED_TABLE_FUNCTIONS
    ):
        raise _refusal(f"a query cannot read from {name[:100]}(…); {_TABLES_HINT}")
    if kind == "BASE_TABLE" or (kind == "SHOW_REF" and each.get("query") is None):
        path = each.get("qualified_name", {}).get("path") or [each.get("table_name", "")]
        if kind == "SHOW_REF" and path[-1].strip('"').lower() in ("tables", "__show_tables_expanded"):
            return
        if len(path) != 1 or not _NAME.fullmatch(path[0]) or _SYSTEM_TABLES.fullmatch(path[0].lower()):
            raise _refusal(f"a query cannot read from {'.'.join(path)[:100]!r}; {_TABLES_HINT}")
    if _FORBIDDEN_FUNCTIONS.fullmatch(name := each.get("function_name", "").lower()):
        raise _refusal(f"a query cannot call {name[:100]}(…)")


def _refusal(text: str) -> RequestInvalid:
    return RequestInvalid(text, code=QUERY_INVALID)
