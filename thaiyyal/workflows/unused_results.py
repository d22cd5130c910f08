"""Finds the calls whose result no code can await, and refuses those that are known to return a coroutine."""

from __future__ import annotations

import ast
import asyncio
import inspect
from collections import defaultdict
from functools import lru_cache
from typing import Final

from thaiyyal.workflows.call_sites import CallSites
from thaiyyal.workflows.errors import MissingAwait, WorkflowInvalid
from thaiyyal.workflows.sources import FunctionNode, FunctionSource, last_name

_AWAITED_METHODS: Final = ("call", "sleep", "signal", "approval", "child", "start", "callback", "wait_until")
_ONLY_LOOK: Final = (len, str, repr, bool, print, all, any)
_WAITS: Final = (ast.Await, ast.AsyncWith, ast.AsyncFor)
_ENDS: Final = (ast.Expr, ast.FormattedValue, ast.UnaryOp, ast.Compare)
_PASS_ON: Final = (
    *(ast.List, ast.Tuple, ast.Set, ast.Dict, ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp),
    *(ast.BoolOp, ast.IfExp, ast.Subscript),
)


def check_awaits(sites: CallSites) -> None:
    """Raise `WorkflowInvalid` if the source shows a coroutine that is never awaited."""
    main = sites.sources[0]
    for last in reversed(main.node.body if isinstance(main.node.body, list) else []):
        if any(isinstance(each, _WAITS) or getattr(each, "is_async", 0) for each in ast.walk(last)):
            break
        call = last.value if isinstance(last, ast.Expr) else None
        if isinstance(call, ast.Call) and main.resolve(call.func) is asyncio.gather:  # Its tasks never start.
            raise WorkflowInvalid(MissingAwait("gather").message, main.file, call.lineno)
    for source in sites.sources:
        flow = _Flow(source)
        for call in flow.calls:
            is_of_context = last_name(call.func) in _AWAITED_METHODS and sites.is_context_call(source, call)
            if (is_of_context or flow.is_async(call.func)) and flow.is_unused(call):
                name = f"ctx.{last_name(call.func)}" if is_of_context else last_name(call.func)
                raise WorkflowInvalid(MissingAwait(name).message, source.file, call.lineno)


@lru_cache(maxsize=1000)
def calls_by_line(sites: CallSites) -> dict[tuple[str, int], dict[str, bool]]:
    """Return the names that each line calls without `await`, and whether their results are meant to be dropped."""
    found: dict[tuple[str, int], dict[str, bool]] = {}
    for source in sites.sources:
        flow = _Flow(source, ends_at_return=True)
        for call in flow.calls:
            name, is_unused = last_name(call.func), flow.is_unused(call)
            for line in range(call.lineno, (call.func.end_lineno or call.lineno) + 1):
                names = found.setdefault((source.file, line), {})
                names[name] = names.get(name, True) and is_unused
    return found


class _Flow:
    """Follows values through the local variables of one function. Any use that it does not know may await them."""

    def __init__(self, source: FunctionSource, *, ends_at_return: bool = False) -> None:
        self._source, self._ends_at_return = source, ends_at_return
        self._parents = {
            child: node for node in ast.walk(source.node) for child in ast.iter_child_nodes(node)
        }
        self.calls = [
            each
            for each in source.walk()
            if isinstance(each, ast.Call) and not isinstance(self._parents[each], ast.Await)
        ]
        self._reads: dict[str, list[ast.AST]] = defaultdict(list)
        self._values: dict[str, list[ast.AST]] = defaultdict(list)  # or the nodes that bind the name
        self._shared: set[str] = set()
        for each in source.walk():
            if isinstance(each, ast.Global | ast.Nonlocal):
                self._shared.update(each.names)
            elif isinstance(each, ast.Name):
                parent = self._parents[each]
                if isinstance(each.ctx, ast.Load) or isinstance(parent, ast.AugAssign):
                    self._reads[each.id].append(each)
                if not isinstance(each.ctx, ast.Load):
                    self._values[each.id].append(vars(parent).get("value", each) if _target(parent) else each)
            elif name := getattr(each, "arg" if isinstance(each, ast.arg) else "name", None):
                self._values[name].append(each)

    def is_async(self, callee: ast.expr) -> bool:
        """Return whether an expression is an `async def` function, or such a method of an object of a known class."""
        if isinstance(nested := self._only_value(callee), ast.AsyncFunctionDef):
            return not nested.decorator_list and not any(
                isinstance(each, ast.Yield) for each in ast.walk(nested)
            )
        function = self._source.resolve(callee)
        if isinstance(callee, ast.Attribute) and isinstance(made := self._only_value(callee.value), ast.Call):
            kind = self._source.resolve(made.func)
            function = getattr(kind, callee.attr, None) if isinstance(kind, type) else None
        return inspect.iscoroutinefunction(function)

    def _only_value(self, node: ast.expr) -> ast.AST:
        values = self._values.get(node.id, []) if isinstance(node, ast.Name) else []
        return values[0] if len(values) == 1 else node

    def is_unused(self, node: ast.AST, seen: set[str] | None = None) -> bool:
        """Return whether no code can await or close the value of an expression."""
        parent, seen = self._parents[node], set() if seen is None else seen
        if (
            isinstance(parent, _ENDS)
            or node is getattr(parent, "test", None)
            or node in getattr(parent, "ifs", ())
        ):
            return True
        if isinstance(parent, _PASS_ON):
            return self.is_unused(parent, seen)
        if isinstance(parent, ast.Return) and self._ends_at_return:  # Its caller awaits only the function.
            while not isinstance(parent, FunctionNode):
                parent = self._parents[parent]
            return isinstance(parent, ast.AsyncFunctionDef)
        if isinstance(parent, ast.Attribute):
            return parent.attr == "append"
        name = _target(parent)
        if isinstance(parent, ast.Call) and node in parent.args:
            callee = parent.func
            if any(self._source.resolve(callee) is each for each in _ONLY_LOOK):
                return True
            if isinstance(callee, ast.Attribute) and callee.attr == "append":
                name = last_name(callee.value) if isinstance(self._only_value(callee.value), ast.List) else ""
        if not name or name in seen or name in self._shared:
            return name in seen and name not in self._shared
        seen.add(name)
        return all(self.is_unused(each, seen) for each in self._reads[name])


def _target(node: ast.AST) -> str:
    """Return the variable that a statement assigns to, if that is its only target."""
    targets = [node.target] if isinstance(node, ast.AnnAssign) else getattr(node, "targets", [])
    is_simple = not isinstance(node, ast.Delete) and len(targets) == 1 and isinstance(targets[0], ast.Name)
    return last_name(targets[0]) if is_simple else ""
