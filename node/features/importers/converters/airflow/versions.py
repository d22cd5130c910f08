"""Detects whether a DAG was written for Airflow 2 or Airflow 3, whose schedules and logical dates differ."""

from __future__ import annotations

import ast
import re
from typing import Final, Literal

from node.features.importers.converters.airflow.model import Dag

Version = Literal[2, 3] | None
"""The major version of Airflow, or None if the file would run on both."""

_REMOVED_IMPORTS: Final = re.compile(
    r"airflow\.(contrib|operators\.(dummy|subdag|\w+_operator)|utils\.(dates\.days_ago|decorators))(\.|$)"
)
_REMOVED_DAG_OPTIONS: Final = frozenset({"schedule_interval", "timetable", "concurrency"})


def version_of_imports(tree: ast.Module) -> Version:
    """Return the only version that has all the imported modules. A file with fallback imports has none."""
    names: list[str] = []
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            names += [each.name for each in node.names]
        elif isinstance(node, ast.ImportFrom):
            names += [f"{node.module}.{each.name}" for each in node.names]
    needs_2 = any(_REMOVED_IMPORTS.match(name) for name in names)
    needs_3 = any(f"{name}.".startswith("airflow.sdk.") for name in names)
    fallbacks = any(
        isinstance(inner, (ast.Import, ast.ImportFrom)) and "airflow" in ast.unparse(inner)
        for node in ast.walk(tree)
        if isinstance(node, (ast.ExceptHandler, ast.If))
        for inner in (node.body if isinstance(node, ast.ExceptHandler) else node.orelse)
    )
    if fallbacks or needs_2 == needs_3:
        return None
    return 2 if needs_2 else 3


def version_of_dag(dag: Dag) -> Version:
    """Return 2 if the DAG has an option that Airflow 3 rejects."""
    return 2 if _REMOVED_DAG_OPTIONS & dag.options.keys() else None
