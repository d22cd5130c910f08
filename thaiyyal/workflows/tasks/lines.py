"""Finds the source lines that show what a task is for: loops, and tasks that no code awaits."""

from __future__ import annotations

import ast
from functools import lru_cache
from typing import Final, NamedTuple

from thaiyyal.workflows.call_sites import CallSites
from thaiyyal.workflows.sources import FunctionNode, last_name, source_text
from thaiyyal.workflows.tasks.handles import TaskHandles

_TASK_STARTERS: Final = ("create_task", "ensure_future", "Task", "gather", "shield")


class TaskLines(NamedTuple):
    """Source lines, each as (file, line number)."""

    in_loops: set[tuple[str, int]]
    in_endless_loops: set[tuple[str, int]]  # Only an exception can end such a loop.
    discarding: set[tuple[str, int]]  # These start only tasks that no code can await.


@lru_cache(maxsize=1000)
def task_lines(sites: CallSites) -> TaskLines:
    """Read the lines from the source. Bytecode would give other results on another version of Python."""
    found, starts_tasks = TaskLines(set(), set(), set()), False
    for source in sites.sources:
        for node in source.walk():
            starts_tasks = starts_tasks or _starts_task(node)
            if isinstance(node, ast.While | ast.For | ast.AsyncFor):
                found.in_loops.update(_lines(source.file, node))
        found.in_endless_loops.update(_endless_lines(source.file, source.node))
    if starts_tasks:
        found.discarding.update(_discarding_lines({source.file for source in sites.sources}))
    return found


def _discarding_lines(files: set[str]) -> set[tuple[str, int]]:
    modules = {file: ast.parse(source_text(file)) for file in files}
    handles = TaskHandles(modules.values())
    awaited: set[tuple[str, int]] = set()
    others: set[tuple[str, int]] = set()
    for file, module in modules.items():
        for node in ast.walk(module):
            if isinstance(node, ast.Call) and _starts_task(node):
                (awaited if handles.may_be_awaited(node) else others).update(_lines(file, node))
    return others - awaited


def _starts_task(node: ast.AST) -> bool:
    return isinstance(node, ast.Call) and last_name(node.func) in _TASK_STARTERS


def _endless_lines(file: str, function: FunctionNode) -> set[tuple[str, int]]:
    """Return the lines of the `while True` loops that no `break`, `return` or caught exception ends."""
    found: set[tuple[str, int]] = set()
    nested: list[FunctionNode] = []
    pending: list[tuple[ast.AST, bool]] = [(function, False)]
    for node, is_caught in pending:
        if isinstance(node, ast.While) and isinstance(node.test, ast.Constant) and not is_caught:
            has_exit = any(isinstance(each, ast.Break | ast.Return | ast.Yield) for each in ast.walk(node))
            found.update(() if has_exit else _lines(file, node))
        if node is not function and isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            nested.append(node)
        else:
            pending += [(each, is_caught or _swallows_errors(node)) for each in ast.iter_child_nodes(node)]
    for each in nested:
        found = found.difference(_lines(file, each)) | _endless_lines(file, each)
    return found


def _swallows_errors(node: ast.AST) -> bool:
    """Return whether the code after a `try` or `with` statement can run although its body has failed."""
    caught: list[ast.expr | None] = []
    if isinstance(node, ast.Try):
        caught = [each.type for each in node.handlers if not isinstance(each.body[-1], ast.Raise)]
    for item in node.items if isinstance(node, ast.With) else ():
        if isinstance(call := item.context_expr, ast.Call) and last_name(call.func) == "suppress":
            caught += call.args
    return any(each is None or last_name(each) != "CancelledError" for each in caught)


def _lines(file: str, node: ast.stmt | ast.expr) -> list[tuple[str, int]]:
    return [(file, line) for line in range(node.lineno, (node.end_lineno or node.lineno) + 1)]
