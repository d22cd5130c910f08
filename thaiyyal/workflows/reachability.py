"""Estimates from names alone which parts of the user's modules a workflow function can run, methods included.

The estimate only decides whether the guards watch every call, which is slow. It never refuses anything.
"""

from __future__ import annotations

import ast
import contextlib
import re
import sys
from collections.abc import Iterator
from functools import lru_cache
from types import FunctionType, ModuleType
from typing import Any, Final

from thaiyyal import step_types
from thaiyyal.contract.lazy_names import annotations_of, global_value
from thaiyyal.workflows.sources import FunctionSource, OwnFiles, last_name, source_text

Namespace = dict[str, Any]
_MODULES_MAX: Final = 64
_FUNCTIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef)


def own_namespaces(own: OwnFiles, sources: list[FunctionSource]) -> list[Namespace]:
    """Return the globals of the user's imported modules."""
    found = [vars(each) for each in list(sys.modules.values()) if type(each) is ModuleType]
    found += [each.function.__globals__ for each in sources]
    return list({id(each): each for each in found if str(each.get("__file__") or "<") in own}.values())


def reachable_nodes(own: OwnFiles, sources: list[FunctionSource]) -> Iterator[tuple[ast.AST, Any]]:
    """Yield each node that the function may evaluate, with the global object that it names or calls, if any."""
    steps = [each for each in step_types.registered().values() if each.effect != "pure"]
    pending: list[tuple[ast.AST, Namespace]] = [
        (each.node, each.function.__globals__) for each in sources if not each.is_method
    ]
    modules: dict[int, tuple[Namespace, dict[str, list[ast.AST]]]] = {}
    used: set[str] = set()

    def add_definitions(module: int, wanted: set[str]) -> None:
        names, definitions = modules[module]
        for name in definitions.keys() & wanted:
            is_step = any(names.get(name) is each.function for each in steps)
            # A method may have the name of a step.
            pending.extend(
                (each, names) for each in definitions[name] if not is_step or vars(each)["col_offset"]
            )

    def add_module(names: Namespace) -> None:
        file = str(names.get("__file__"))
        if id(names) not in modules and file.endswith(".py") and file in own and len(modules) < _MODULES_MAX:
            modules[id(names)] = names, _definitions(source_text(file))
            add_definitions(id(names), used)

    for source in sources:
        add_module(source.function.__globals__)
    for node, names in pending:
        value = _resolve(node.func if isinstance(node, ast.Call) else node, names)
        yield node, value
        if isinstance(node, ast.Name | ast.Attribute) and not is_context_member(node):
            if isinstance(value, FunctionType):
                add_module(value.__globals__)
            for each in (value, *_annotated_classes(value)):
                add_module(_namespace_of(each))
            new = {last_name(node), value.__name__ if isinstance(value, FunctionType | type) else ""} - used
            used.update(new)
            for module in modules if new else ():
                add_definitions(module, new)
        pending += [(each, names) for each in _evaluated_parts(node)]


def is_context_member(node: ast.AST) -> bool:
    """Return whether a node is an attribute of something that is named like a workflow context."""
    return isinstance(node, ast.Attribute) and last_name(node.value).lower().endswith(("ctx", "context"))


def _namespace_of(value: object) -> Namespace:
    """Return the globals of the module that defines a class, or the class of an object."""
    kind = value if isinstance(value, type) else type(value)
    return getattr(sys.modules.get(kind.__module__), "__dict__", {})


def _annotated_classes(function: object) -> list[Any]:
    """Return the globals that the return annotation of a function mentions."""
    if not isinstance(function, FunctionType):
        return []
    words = re.findall(r"\w+", str(annotations_of(function).get("return")))
    return [global_value(function.__globals__, each) for each in words]


@lru_cache(_MODULES_MAX)
def _definitions(text: str) -> dict[str, list[ast.AST]]:
    """Return the functions, classes, methods and assigned values of a module, by name."""
    found: dict[str, list[ast.AST]] = {}
    try:
        statements: list[ast.AST] = [*ast.parse(text).body]
    except SyntaxError:  # The file has changed since its import.
        return found
    for node in statements:
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name):
            found.setdefault(node.targets[0].id, []).append(node.value)
        elif isinstance(node, (ast.ClassDef, *_FUNCTIONS)):
            found.setdefault(node.name, []).append(node)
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
        return [*node.args[:1]]
    return list(ast.iter_child_nodes(node))


def _resolve(node: ast.AST, names: Namespace) -> Any:
    if isinstance(node, ast.Name):
        return global_value(names, node.id)
    if isinstance(node, ast.Attribute) and isinstance(
        owner := _resolve(node.value, names), ModuleType | type
    ):
        with contextlib.suppress(Exception):  # The attribute may be a lazy import that fails.
            return getattr(owner, node.attr)
    return None
