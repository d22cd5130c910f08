"""Finds the source lines that show what a task is for: loops, and tasks whose handle is thrown away."""

from __future__ import annotations

import ast
from functools import lru_cache
from typing import Final, NamedTuple

from thaiyyal.workflows.call_sites import CallSites
from thaiyyal.workflows.sources import last_name

_TASK_STARTERS: Final = ("create_task", "ensure_future", "Task")


class TaskLines(NamedTuple):
    """Source lines, each as (file, line number)."""

    in_loops: set[tuple[str, int]]
    discarding: set[tuple[str, int]]  # statements that start a task, and store it nowhere


@lru_cache(maxsize=1000)
def task_lines(sites: CallSites) -> TaskLines:
    """Read the lines from the source. Bytecode would give other results on another version of Python."""
    found = TaskLines(set(), set())
    for source in sites.sources:
        for node in source.walk():
            if isinstance(node, ast.While | ast.For | ast.AsyncFor):
                found.in_loops.update(_lines(source.file, node))
            elif isinstance(node, ast.Expr) and list(filter(_starts_task, ast.walk(node))) == [node.value]:
                found.discarding.update(_lines(source.file, node))
    return found


def _starts_task(node: ast.AST) -> bool:
    return isinstance(node, ast.Call) and last_name(node.func) in _TASK_STARTERS


def _lines(file: str, node: ast.stmt) -> list[tuple[str, int]]:
    return [(file, line) for line in range(node.lineno, (node.end_lineno or node.lineno) + 1)]
