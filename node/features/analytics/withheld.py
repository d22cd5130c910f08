"""Finds the values that are withheld from the rows that a query or an export reads."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from node.api.shared.analytics_query import AnalyticsTables, WithheldValue
from node.features.analytics.schema import INPUT_HASH_COLUMN

WITHHELD_MAX: Final = 10
"""The most entries that one response lists. Those that affect the most executions come first."""
_FACT_COLUMN: Final = re.compile(
    r"\b(?:facts|figures)\b(?:\s*\[\s*'(\w+)'\s*\])?|\bcolumns\s*\(", re.IGNORECASE
)


def withheld_in(
    tables: AnalyticsTables, *, facts: Iterable[str] | None, input_hashes: bool, rows: str = "executions"
) -> tuple[WithheldValue, ...]:
    """Count the executions from which these facts are withheld. If `facts` is None, all facts are counted."""
    names = [*(facts or ()), *([INPUT_HASH_COLUMN] if input_hashes else [])]
    if facts is not None and not names:
        return ()
    found = tables.rows(
        f"SELECT workflow, name, count(*) FROM (SELECT workflow, unnest(withheld) AS name FROM {rows}) "  # noqa: S608
        "WHERE list_contains(?::VARCHAR[], name) OR (? AND name <> ?) GROUP BY ALL ORDER BY 3 DESC, 1, 2 LIMIT ?",
        *(names, facts is None, INPUT_HASH_COLUMN, WITHHELD_MAX),
    )
    return tuple(WithheldValue(*row) for row in found)


def withheld_from_query(
    tables: AnalyticsTables, sql: str, columns: list[tuple[str, str]]
) -> tuple[WithheldValue, ...]:
    """Return the withheld values that a user's query may read, based on its text and its result columns."""
    text = " ".join(
        [sql, *(kind for _, kind in columns), *(name for name, kind in columns if "MAP(" in kind)]
    )
    names = _FACT_COLUMN.findall(text)
    input_hashes = "input_hash" in text.lower() or any(name == "input_hash" for name, _ in columns)
    return withheld_in(tables, facts=names if all(names) else None, input_hashes=input_hashes)
