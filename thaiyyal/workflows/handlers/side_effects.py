"""Finds out from the source of a handler which of its statements can change the state of the workflow function."""

from __future__ import annotations

import ast
import traceback
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import is_dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Final
from uuid import UUID

from thaiyyal.workflows.sources import UNKNOWN, FunctionSource, last_name

HandlerNode = ast.FunctionDef | ast.AsyncFunctionDef

_READERS: Final = (len, isinstance, str, repr, int, float, bool, abs, round, min, max, sum, any, all, sorted)
_PLAIN_TYPES: Final = frozenset(
    {
        type(None),
        bool,
        int,
        float,
        str,
        bytes,
        Decimal,
        date,
        datetime,
        timedelta,
        UUID,
        list,
        tuple,
        dict,
        set,
        frozenset,
    }
)
_READING_METHODS: Final = frozenset(
    {"get", "keys", "values", "items", "startswith", "endswith", "lower", "upper", "strip", "join", "now"}
)
_CHANGING_METHODS: Final = frozenset(
    {
        *(
            "append",
            "appendleft",
            "extend",
            "insert",
            "pop",
            "popleft",
            "popitem",
            "remove",
            "discard",
            "clear",
        ),
        *("sort", "reverse", "add", "update", "setdefault", "put_nowait", "get_nowait", "set", "set_result"),
    }
)
_INERT_STATEMENTS: Final = (
    *(ast.If, ast.Raise, ast.Return, ast.Assert, ast.Expr, ast.Pass),
    *(ast.Assign, ast.AnnAssign, ast.Nonlocal),
)


def shared_names(node: ast.AST) -> set[str]:
    """Return the names that code declares as `nonlocal`."""
    return {name for each in ast.walk(node) if isinstance(each, ast.Nonlocal) for name in each.names}


def inert_lines(source: FunctionSource, handler: HandlerNode) -> tuple[int, int]:
    """Return the last line up to which a handler is inert, and the first from which it is inert once it has waited.

    *Inert* code certainly changes nothing outside the handler.
    """
    shared = shared_names(handler)
    others = [
        each for each in handler.body if not all(_is_inert(source, part, shared) for part in ast.walk(each))
    ]
    if not others:
        return handler.end_lineno or 0, 0
    last = others[-1]
    only_waits = isinstance(last, ast.Expr) and isinstance(last.value, ast.Await)
    return others[0].lineno - 1, last.lineno if only_waits else (last.end_lineno or 0) + 1


def was_inert(error: BaseException, file: str, until: int, names: Collection[str]) -> bool:
    """Return whether a handler has raised an exception within its first inert lines, whose variables have `names`.

    Reading a variable is inert only if its value has no code of the user's, such as a property, and is no iterator.
    """
    own = (
        (frame, line)
        for frame, line in traceback.walk_tb(error.__traceback__)
        if frame.f_code.co_filename == file
    )
    frame, line = next(own, (None, 0))
    if frame is None or line > until:
        return False
    return all(_is_plain(type(value)) for name, value in frame.f_locals.items() if name in names)


def _is_plain(kind: type) -> bool:
    if kind in _PLAIN_TYPES or issubclass(kind, Enum) or kind.__module__ == "thaiyyal.workflows.context":
        return True
    members = [each for base in kind.__mro__[:-1] for each in vars(base).items()]
    return is_dataclass(kind) and not any(
        name in _READING_METHODS or name in ("__iter__", "__getattr__") or isinstance(each, property)
        for name, each in members
    )


def _is_inert(source: FunctionSource, node: ast.AST, shared: set[str]) -> bool:
    if isinstance(node, ast.stmt):
        return isinstance(node, _INERT_STATEMENTS)
    if isinstance(node, ast.Name):
        return isinstance(node.ctx, ast.Load) or node.id not in shared
    if isinstance(
        node, ast.Attribute
    ):  # `was_inert` checks the types of variables, but not those of their parts.
        is_known = isinstance(node.value, ast.Name | ast.Constant) or source.resolve(node) is not UNKNOWN
        return isinstance(node.ctx, ast.Load) and is_known
    if isinstance(node, ast.Call):
        called = source.resolve(node.func)
        return (
            any(called is each for each in _READERS)
            or (isinstance(called, type) and issubclass(called, Exception))
            or (isinstance(node.func, ast.Attribute) and node.func.attr in _READING_METHODS)
        )
    return not isinstance(node, ast.Await | ast.Subscript)  # Reading a `defaultdict` can add a key.


def first_change(handler: HandlerNode) -> ast.expr | None:
    """Return the first expression that visibly changes a variable or an object of the enclosing function."""
    return next(_changes(handler), None)


def _changes(handler: HandlerNode) -> Iterator[ast.expr]:
    shared, nodes = shared_names(handler), [each for part in handler.body for each in ast.walk(part)]
    own = {each.arg for each in ast.walk(handler) if isinstance(each, ast.arg)} | stored_names(nodes) - shared
    for node in nodes:
        if isinstance(node, ast.Name) and node.id in shared and not isinstance(node.ctx, ast.Load):
            yield node
        changed = None
        if isinstance(node, ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load):
            changed = node
        elif isinstance(node, ast.Call) and last_name(node.func) in _CHANGING_METHODS:
            changed = node.func if isinstance(node.func, ast.Attribute) else None
        if changed is not None and (root := _root(changed)) is not None and root.id not in own:
            yield changed


def endless_wait(
    source: FunctionSource, handler: HandlerNode, exclusive: Iterable[HandlerNode]
) -> ast.Call | None:
    """Return a `wait_until` without a timeout whose variables only the other `exclusive` handlers can change."""
    theirs = {each for other in exclusive if other is not handler for each in ast.walk(other)}
    for call in ast.walk(handler):
        is_wait = isinstance(call, ast.Call) and last_name(call.func) == "wait_until" and not call.keywords
        if not (
            is_wait and isinstance(call, ast.Call) and call.args and isinstance(call.args[0], ast.Lambda)
        ):
            continue
        read = {
            each.id
            for each in ast.walk(call.args[0])
            if isinstance(each, ast.Name) and source.resolve(each) is UNKNOWN
        }
        changes = [each for each in _possible_changes(source) if each.id in read]
        others = Counter(
            each.id for each in changes if each not in theirs
        )  # The first one creates the variable.
        if any(each in theirs for each in changes) and max(others.values(), default=0) <= 1:
            return call
    return None


def forgotten_nonlocal(source: FunctionSource, handler: HandlerNode) -> ast.Name | None:
    """Return an assignment that makes a local variable, although the enclosing function has state of that name."""
    inside = set(ast.walk(handler))
    if handler is source.node:
        return None
    nested = [
        each for each in source.walk() if isinstance(each, HandlerNode | ast.Lambda) and each is not handler
    ]
    in_nested = {part for each in nested if handler not in ast.walk(each) for part in ast.walk(each)}
    own = [each for each in source.walk() if each not in inside and each not in in_nested]
    variables = stored_names(own) | {each.arg for each in own if isinstance(each, ast.arg)}
    # The others are temporary variables, whose names a handler may use too.
    state = stored_names(each for each in own if getattr(each, "lineno", 0) < handler.lineno)
    state |= {each.arg for each in own if isinstance(each, ast.arg)}
    for each in nested:
        names = {part.id for part in ast.walk(each) if isinstance(part, ast.Name)}
        state |= (names - stored_names(ast.walk(each)) | shared_names(each)) & variables
    state -= shared_names(handler) | {each.arg for each in inside if isinstance(each, ast.arg)}
    for node in ast.walk(handler):
        targets = node.targets if isinstance(node, ast.Assign) else []
        targets = [node.target] if isinstance(node, ast.AugAssign | ast.AnnAssign) else targets
        for part in (each for target in targets for each in ast.walk(target)):
            if isinstance(part, ast.Name) and isinstance(part.ctx, ast.Store) and part.id in state:
                return part
    return None


def changed_names(handler: HandlerNode) -> set[str]:
    """Return the variables of the enclosing function that a handler visibly changes."""
    return {root.id for each in _changes(handler) if (root := _root(each)) is not None}


def _possible_changes(source: FunctionSource) -> Iterator[ast.Name]:
    """Yield the variables that are assigned to, or whose object is changed, has a method called or is passed on."""
    for node in source.walk():
        parts: list[ast.expr] = []
        if isinstance(node, ast.Name | ast.Attribute | ast.Subscript) and not isinstance(node.ctx, ast.Load):
            parts = [node]
        elif isinstance(node, ast.Call) and not any(source.resolve(node.func) is each for each in _READERS):
            parts = [node.func, *node.args, *(each.value for each in node.keywords)]
        elif isinstance(node, ast.arg | HandlerNode):
            parts = [ast.Name(node.arg if isinstance(node, ast.arg) else node.name)]
        yield from filter(None, map(_root, parts))


def _root(node: ast.expr | None) -> ast.Name | None:
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
    return node if isinstance(node, ast.Name) else None


def stored_names(nodes: Iterable[ast.AST]) -> set[str]:
    """Return the variables that these nodes assign to."""
    return {each.id for each in nodes if isinstance(each, ast.Name) and not isinstance(each.ctx, ast.Load)}
