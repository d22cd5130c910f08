"""Follows the handle of a task through the source, to find the tasks that no code can await.

Variables are followed by name. Any use that is not understood counts as an `await`.
"""

from __future__ import annotations

import ast
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

from thaiyyal.workflows.sources import last_name

_FUNCTIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef)
_CONTAINERS: Final = (ast.List, ast.Set, ast.Dict, ast.Tuple, ast.ListComp, ast.SetComp, ast.DictComp)
_TESTS: Final = (ast.If, ast.While, ast.Assert, ast.Compare, ast.UnaryOp, ast.FormattedValue)
_ADDERS: Final = ("add", "append", "extend", "update")
_REMOVERS: Final = ("discard", "remove")
_IGNORING_METHODS: Final = ("cancel", "cancelled", "done", "set_name", "clear", *_ADDERS, *_REMOVERS)
_PASSING_METHODS: Final = ("copy", "get", "items", "pop", "values")
_PASSING_FUNCTIONS: Final = ("list", "set", "tuple", "gather", "shield")

_Variable = tuple[ast.AST | None, str]
"""The outermost function and the name of a local variable. Attributes and globals have no function."""


class TaskHandles:
    """The uses of each variable in some modules."""

    def __init__(self, modules: Iterable[ast.Module]) -> None:
        self._parents: dict[ast.AST, ast.AST] = {}
        self._variables: dict[ast.AST, _Variable] = {}
        self._reads: defaultdict[_Variable, list[ast.AST]] = defaultdict(list)
        self._writes: defaultdict[_Variable, list[ast.AST]] = defaultdict(list)
        for module in modules:
            self._index(module)

    def _index(self, module: ast.Module) -> None:
        pending: list[tuple[ast.AST, ast.AST | None, set[str]]] = [(module, None, set())]
        for node, function, names in pending:
            name = _name_of(node)
            if name:
                is_local = name in names and not isinstance(node, ast.Attribute | ast.keyword)
                variable = self._variables[node] = (function if is_local else None, name)
                (self._reads if _is_read(node) else self._writes)[variable].append(node)
            if function is None and isinstance(node, _FUNCTIONS):
                function, names = node, _local_names(node)
            for child in ast.iter_child_nodes(node):
                self._parents[child] = node
                pending.append((child, function, names))

    def may_be_awaited(self, start: ast.AST) -> bool:
        """Return whether any code may await the value of this expression, or read its result."""
        pending: list[ast.AST] = [start]
        seen = {start}
        for node in pending:
            for each in self._receivers(node):
                if each is None:
                    return True
                if each not in seen:
                    seen.add(each)
                    pending.append(each)
        return False

    def _receivers(self, node: ast.AST) -> Iterator[ast.AST | None]:
        """Yield the expressions that get the task which `node` is or contains, and None for any other use of it."""
        match parent := self._parents[node]:
            case ast.Assign(targets=targets):
                for target in targets:
                    yield from self._stored_in(target)
            case ast.AnnAssign() | ast.For() | ast.comprehension():
                yield from self._stored_in(parent.target)
            case ast.Subscript(value=value, ctx=ctx) if value is node:
                yield from [parent] if isinstance(ctx, ast.Load) else []
            case ast.Attribute(attr=method):
                yield from self._method_receivers(method, self._parents[parent])
            case ast.Call(func=ast.Attribute(value=container, attr=method)) if method in _ADDERS:
                yield from self._added_to(container)
            case ast.Call(func=function, keywords=[]) if last_name(function) in _PASSING_FUNCTIONS:
                is_method = isinstance(function, ast.Attribute) and last_name(function.value) != "asyncio"
                yield None if is_method else parent
            case ast.Call(func=function):
                yield from [] if last_name(function) in ("len", "bool", *_REMOVERS) else [None]
            case ast.Return():
                yield from self._calls_of_function(parent)
            case ast.Lambda():  # The result of a done callback is ignored.
                call = self._parents[parent]
                is_callback = isinstance(call, ast.Call) and last_name(call.func) == "add_done_callback"
                yield from [] if is_callback else [None]
            case _ if isinstance(
                parent, (*_CONTAINERS, ast.GeneratorExp, ast.Starred, ast.BoolOp, ast.IfExp)
            ):
                yield parent
            case _ if not isinstance(parent, (ast.Expr, *_TESTS)):
                yield None

    def _method_receivers(self, method: str, call: ast.AST) -> Iterator[ast.AST | None]:
        match method, call:
            case "add_done_callback", ast.Call(args=[ast.Lambda(args=ast.arguments(args=[parameter, *_]))]):
                yield from self._stored_in(parameter)
            case "add_done_callback", ast.Call(args=[ast.Attribute(attr="discard" | "remove" | "pop")]):
                return
            case _, ast.Call(func=ast.Attribute(attr=called)) if called == method in _PASSING_METHODS:
                yield call
            case _ if method not in _IGNORING_METHODS:
                yield None

    def _stored_in(self, target: ast.AST) -> Iterator[ast.AST | None]:
        if isinstance(target, ast.Subscript):
            yield from self._added_to(target.value)
        elif isinstance(target, ast.Tuple):
            for each in target.elts:
                yield from self._stored_in(each)
        else:
            yield from self._reads[self._variables[target]] if target in self._variables else [None]

    def _added_to(self, container: ast.AST) -> Iterator[ast.AST | None]:
        """A container that comes from elsewhere, such as a parameter, may have other names."""
        writes = self._writes[self._variables[container]] if container in self._variables else []
        is_own = writes and all(_creates_container(self._parents[each]) for each in writes)
        yield from self._stored_in(container) if is_own else [None]

    def _calls_of_function(self, node: ast.AST) -> Iterator[ast.AST | None]:
        while not isinstance(node, _FUNCTIONS):
            node = self._parents[node]
        uses = [] if node.decorator_list else self._reads[self._variables[node]]
        for use in uses:
            call = self._parents[use]
            yield call if isinstance(call, ast.Call) and call.func is use else None
        if not uses:
            yield None


def _name_of(node: ast.AST) -> str:
    if isinstance(node, ast.arg | ast.keyword):  # A keyword argument may set a field of a dataclass.
        return node.arg or ""
    if isinstance(node, _FUNCTIONS):
        return node.name
    return last_name(node) if isinstance(node, ast.Name | ast.Attribute) else ""


def _is_read(node: ast.AST) -> bool:
    return isinstance(getattr(node, "ctx", None), ast.Load)


def _local_names(function: ast.AST) -> set[str]:
    nodes = list(ast.walk(function))[1:]
    bound = {
        _name_of(each)
        for each in nodes
        if not (_is_read(each) or isinstance(each, ast.Attribute | ast.keyword))
    }
    return bound - {name for each in nodes if isinstance(each, ast.Global) for name in each.names}


def _creates_container(statement: ast.AST) -> bool:
    match statement:
        case ast.Assign(targets=[_], value=value) | ast.AnnAssign(value=value):
            is_new = isinstance(value, ast.Call) and last_name(value.func) in ("set", "list", "dict", "field")
            return is_new or isinstance(value, _CONTAINERS)
    return False
