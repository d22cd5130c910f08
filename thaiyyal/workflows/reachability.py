"""Estimates from names alone which parts of the user's modules a workflow function can run, methods included.

The estimate only decides whether the guards watch every call, which is slow. It never refuses anything.
"""

from __future__ import annotations

import ast
import inspect
import sys
from collections import defaultdict
from collections.abc import Iterator
from types import ModuleType
from typing import Any, Final

from thaiyyal import step_types
from thaiyyal.workflows.sources import FunctionSource, OwnFiles, last_name, source_text

Namespace = dict[str, Any]
_FUNCTIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef)


def own_namespaces(own: OwnFiles, sources: list[FunctionSource]) -> list[Namespace]:
    """Return the globals of the user's imported modules."""
    found = [vars(each) for each in list(sys.modules.values()) if type(each) is ModuleType]
    found += [each.function.__globals__ for each in sources]
    return list({id(each): each for each in found if str(each.get("__file__") or "<") in own}.values())


def reachable_nodes(
    sources: list[FunctionSource], namespaces: list[Namespace]
) -> Iterator[tuple[ast.AST, Any]]:
    """Yield each node that the function may evaluate, with the global object that it names or calls, if any."""
    definitions = _definitions(namespaces)
    pending: list[tuple[ast.AST, Namespace]] = [
        (each.node, each.function.__globals__) for each in sources if not each.is_method
    ]
    for node, names in pending:
        value = _resolve(node.func if isinstance(node, ast.Call) else node, names)
        yield node, value
        if isinstance(node, ast.Name | ast.Attribute):
            pending += definitions.pop(last_name(node), ())
            pending += definitions.pop(value.__name__, ()) if _is_definition(value) else ()
        pending += [(each, names) for each in _evaluated_parts(node)]


def _is_definition(value: object) -> bool:
    return inspect.isfunction(value) or inspect.isclass(value)


def _definitions(namespaces: list[Namespace]) -> dict[str, list[tuple[ast.AST, Namespace]]]:
    """Return the functions, classes, methods and assignments of the modules by name, except steps with effects."""
    steps = [each.function for each in step_types.registered().values() if each.effect != "pure"]
    found = defaultdict(list)
    for names in namespaces:
        text = source_text(names["__file__"]) if names["__file__"].endswith(".py") else ""
        try:
            statements: list[ast.AST] = [*ast.parse(text).body]
        except SyntaxError:  # The file has changed since its import.
            continue
        for node in statements:
            if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name):
                found[node.targets[0].id].append((node.value, names))
            elif isinstance(node, (ast.ClassDef, *_FUNCTIONS)) and all(
                names.get(node.name) is not each for each in steps
            ):
                found[node.name].append((node, names))
            if isinstance(node, ast.stmt) and not isinstance(node, _FUNCTIONS):
                statements += ast.iter_child_nodes(node)
    return found


def _evaluated_parts(node: ast.AST) -> list[ast.AST]:
    """Return the children of a node, without the types that are only converted, and methods that need their name."""
    if isinstance(node, ast.ClassDef):
        return [
            each
            for each in (*node.bases, *node.body)
            if not isinstance(each, _FUNCTIONS)
            or each.name.startswith(("__", "model_"))
            or each.decorator_list
        ]
    if isinstance(node, _FUNCTIONS):
        return [*node.args.defaults, *filter(None, node.args.kw_defaults), *node.body]
    if isinstance(node, ast.Call) and last_name(node.func) == "signal":
        return node.args[:1]
    return list(ast.iter_child_nodes(node))


def _resolve(node: ast.AST, names: Namespace) -> Any:
    if isinstance(node, ast.Name):
        return names.get(node.id)
    if isinstance(node, ast.Attribute) and isinstance(
        owner := _resolve(node.value, names), ModuleType | type
    ):
        return getattr(owner, node.attr, None)
    return None
