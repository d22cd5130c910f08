"""An abstract interpreter that follows a file's statements and propagates constants, without running any code.

A condition or loop that depends on an unknown value is *unresolved*. Each of its blocks is visited once. Anything that
they add to a DAG is reported, and any variable that they assign is unknown afterwards. Task bodies are never entered.
"""

from __future__ import annotations

import ast
from collections import ChainMap
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import PurePosixPath
from typing import Any, Final

from node.features.importers.converters.airflow import constant_folding
from node.features.importers.converters.airflow.constant_folding import NotConstantError
from node.features.importers.converters.airflow.library import AirflowLibrary, bind_arguments
from node.features.importers.converters.airflow.model import (
    AirflowFactory,
    AirflowTask,
    AirflowTaskGroup,
    Dag,
    EdgeLabel,
    PythonDefinition,
    Scope,
    UnresolvedValue,
    XComArg,
)
from node.features.importers.converters.airflow.source import DagSource
from node.features.importers.converters.report import NotImportable

CALL_DEPTH_MAX: Final = 20
_AIRFLOW_TYPES: Final = (Dag, AirflowTaskGroup, AirflowTask, XComArg, EdgeLabel, AirflowFactory)


class _BlockExit(Exception):
    """Signals a `return`, `break` or `continue`."""

    def __init__(self, node: ast.stmt, value: Any = None) -> None:
        self.node = node
        self.value = value


class DagFileInterpreter:
    """Interprets a file on construction, and leaves the results in `library`. Raises `NotImportable`."""

    def __init__(self, source: DagSource, name: str) -> None:
        self.library = AirflowLibrary(source, self._function)
        self._depth = 0
        self._changed: list[Any] = []
        self._unresolved_containers: dict[int, Any] = {}
        given = {
            "__name__": name,
            "__file__": f"{name}.py",
            "__doc__": ast.get_docstring(source.tree, clean=False),
        }
        with suppress(_BlockExit):
            self._block(source.tree.body, ChainMap(given))

    def _block(self, body: Sequence[ast.stmt], scope: Scope) -> None:
        for node in body:
            self.library.spend(1)
            self._statement(node, scope)

    def _statement(self, node: ast.stmt, scope: Scope) -> None:
        match node:
            case ast.Expr(value):
                self._value(value, scope)
            case ast.Assign(targets, value):
                found = self._value(value, scope)
                for target in targets:
                    self._assign(target, found, scope)
            case ast.AnnAssign(target, _, ast.expr() as value):
                self._assign(target, self._value(value, scope), scope)
            case ast.AugAssign(target, sign, value):
                self._assign(
                    target, self._value(ast.copy_location(ast.BinOp(target, sign, value), node), scope), scope
                )
            case ast.Import(names):
                for each in names:
                    first = each.name.partition(".")[0]
                    scope[each.asname or first] = UnresolvedValue(node, each.name if each.asname else first)
            case ast.ImportFrom(module, names):
                for each in names:
                    scope[each.asname or each.name] = UnresolvedValue(
                        node, f"{module or 'beside'}.{each.name}"
                    )
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                scope[node.name] = self._definition(node, scope)
            case ast.With(items, body):
                with ExitStack() as stack:
                    for item in items:
                        found = self._value(item.context_expr, scope)
                        stack.enter_context(self.library.inside(found))
                        if item.optional_vars:
                            self._assign(item.optional_vars, found, scope)
                    self._block(body, scope)
            case ast.If(test, body, orelse):
                try:
                    is_met = constant_folding.is_true(self._value(test, scope))
                except NotConstantError:
                    self._visit_unresolved(test, [body, orelse], scope)
                else:
                    self._block(body if is_met else orelse, scope)
            case ast.For():
                self._loop(node, scope)
            case ast.While(test, body, orelse):
                self._visit_unresolved(test, [body, orelse], scope)
            case ast.Match(subject, cases):
                self._visit_unresolved(subject, [each.body for each in cases], scope)
            case ast.Try() | ast.TryStar():
                self._block([*node.body, *node.orelse], scope)
                for handler in node.handlers:
                    if getattr(handler.type, "id", "") not in ("ImportError", "ModuleNotFoundError"):
                        self._visit_unresolved(handler, [handler.body], scope.new_child())
                self._block(node.finalbody, scope)
            case ast.Return(value):
                raise _BlockExit(node, value and self._value(value, scope))
            case ast.Break() | ast.Continue():
                raise _BlockExit(node)
            case ast.Global() | ast.Nonlocal() | ast.Delete():
                self.library.remark(
                    node, "different", "It is skipped: the variables keep their previous values."
                )

    def _definition(self, node: ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef, scope: Scope) -> Any:
        bases = [self._value(each, scope) for each in getattr(node, "bases", ())]
        names = [
            name
            for each in bases
            for name in ([each.last] if isinstance(each, UnresolvedValue) else getattr(each, "bases", ()))
        ]
        found: Any = PythonDefinition(node, scope, tuple(dict.fromkeys(names)))
        for each in reversed(node.decorator_list):
            decorator = self._value(each, scope)
            if isinstance(decorator, AirflowFactory) or getattr(decorator, "name", "").startswith("airflow."):
                made = self.library.call(each, decorator, [found], {})
                found = found if isinstance(made, UnresolvedValue) and made.name else made
            elif isinstance(each, ast.Attribute) and isinstance(owner := self._value(each.value, scope), Dag):
                found = self.library.method(each, owner, each.attr, [found], {})
        return found

    def _loop(self, node: ast.For, scope: Scope) -> None:
        try:
            found = constant_folding.elements(self._value(node.iter, scope))
        except NotConstantError:
            self._assign(node.target, UnresolvedValue(node.target), scope)
            self._visit_unresolved(node.iter, [node.body, node.orelse], scope)
            return
        with self._restore_unresolved():
            for each in found:
                self._assign(node.target, each, scope)
                try:
                    self._block(node.body, scope)
                except _BlockExit as block_exit:
                    if isinstance(block_exit.node, ast.Return):
                        raise
                    if isinstance(block_exit.node, ast.Break):
                        return
        self._block(node.orelse, scope)

    def _visit_unresolved(self, node: ast.AST, blocks: Sequence[Sequence[ast.stmt]], scope: Scope) -> None:
        """Visit blocks that may or may not run. If one exits early, the code after it is unresolved too."""
        assigned: set[str] = set()
        leaves = False
        with self._unresolved_block(node):
            for block in blocks:
                before = dict(scope.maps[0])
                self.library.spend(len(before))
                try:
                    self._block(block, scope)
                except _BlockExit:
                    leaves = True
                assigned |= {
                    name for name, value in scope.maps[0].items() if before.get(name, value) is not value
                }
                scope.maps[0].update(before)
        scope.update(dict.fromkeys(assigned, UnresolvedValue(node)))
        if leaves:
            self.library.unresolved_blocks.append(node)

    @contextmanager
    def _unresolved_block(self, node: ast.AST) -> Iterator[None]:
        """Treat the block as unresolved. A list or dictionary that is modified in it is unknown afterwards."""
        count = len(self._changed)
        with self._restore_unresolved():
            self.library.unresolved_blocks.append(node)
            yield
        self._unresolved_containers |= {id(each): each for each in self._changed[count:]}
        del self._changed[count:]

    @contextmanager
    def _restore_unresolved(self) -> Iterator[None]:
        count = len(self.library.unresolved_blocks)
        try:
            yield
        finally:
            del self.library.unresolved_blocks[count:]

    def _assign(self, target: ast.expr, value: Any, scope: Scope) -> None:
        match target:
            case ast.Name(name):
                scope[name] = value
            case ast.Tuple(parts) | ast.List(parts):
                fits = isinstance(value, (list, tuple)) and len(value) == len(parts)
                for at, part in enumerate(parts):
                    self._assign(part, value[at] if fits else UnresolvedValue(part), scope)
            case ast.Starred(part):
                self._assign(part, UnresolvedValue(part), scope)
            case ast.Attribute(owner, name) if isinstance(
                found := self._value(owner, scope), (Dag, AirflowTask, XComArg)
            ):
                (found.task if isinstance(found, XComArg) else found).options[name] = value
            case ast.Subscript(owner, part) if isinstance(found := self._value(owner, scope), (dict, list)):
                key = self._value(part, scope)
                if isinstance(found, dict) and isinstance(key, (str, int)):
                    found[key] = value
                    self._changed.append(found)
                else:
                    self._unresolved_containers[id(found)] = found

    def _value(self, node: ast.expr, scope: Scope) -> Any:
        try:
            value = self._evaluate(node, scope)
        except NotConstantError:
            value = UnresolvedValue(node)
        self.library.spend(1 + (len(value) // 10 if isinstance(value, (list, tuple, dict, str)) else 0))
        return UnresolvedValue(node) if id(value) in self._unresolved_containers else value

    def _evaluate(self, node: ast.expr, scope: Scope) -> Any:
        """Evaluate an expression, or raise `NotConstantError`."""
        match node:
            case ast.Constant(value):
                return constant_folding.check_literal(value)
            case ast.Name(name):
                self.library.variables[node] = scope[name] if name in scope else UnresolvedValue(node, name)
                return self.library.variables[node]
            case ast.List(parts) | ast.Set(parts):
                return self._values(parts, scope)
            case ast.Tuple(parts):
                return tuple(self._values(parts, scope))
            case ast.Dict(keys, values):
                return self._mapping(
                    [
                        (key and self._value(key, scope), key is None, value)
                        for key, value in zip(keys, values, strict=True)
                    ],
                    scope,
                )
            case ast.JoinedStr(parts):
                return self._text(node, [self._value(each, scope) for each in parts])
            case ast.FormattedValue(value, conversion, form):
                found = self._value(value, scope)
                if isinstance(found, XComArg):
                    return UnresolvedValue(node, "", (found,))
                if conversion in (-1, ord("s")):
                    return constant_folding.format_value(
                        found, constant_folding.format_value(self._value(form, scope), "") if form else ""
                    )
            case ast.Attribute(owner, name):
                return _attribute(node, self._value(owner, scope), name)
            case ast.Subscript(owner, part):
                whole, key = self._value(owner, scope), self._value(part, scope)
                return (
                    XComArg(whole.task, key)
                    if isinstance(whole, XComArg)
                    else constant_folding.get_item(whole, key)
                )
            case ast.Slice(lower, upper, step):
                return slice(*(each and self._value(each, scope) for each in (lower, upper, step)))
            case ast.BinOp(left, sign, right):
                return self._binary_operation(node, self._value(left, scope), sign, self._value(right, scope))
            case ast.UnaryOp(sign, value):
                return constant_folding.apply_operator(sign, self._value(value, scope))
            case ast.Compare(left, signs, others):
                found = [self._value(each, scope) for each in (left, *others)]
                return all(
                    constant_folding.apply_operator(sign, *found[at : at + 2])
                    for at, sign in enumerate(signs)
                )
            case ast.BoolOp(sign, parts):
                for at, part in enumerate(parts, 1):
                    found = self._value(part, scope)
                    if isinstance(found, UnresolvedValue) and at < len(parts):
                        return self._either(part, parts[at:], scope)
                    if at == len(parts) or bool(found) == isinstance(sign, ast.Or):
                        return found
            case ast.IfExp(test, body, orelse):
                found = self._value(test, scope)
                if isinstance(found, UnresolvedValue):
                    return self._either(test, [body, orelse], scope)
                return self._value(body if found else orelse, scope)
            case ast.NamedExpr(target, value):
                self._assign(target, self._value(value, scope), scope)
                return scope[target.id]
            case ast.ListComp(part, loops) | ast.GeneratorExp(part, loops) | ast.SetComp(part, loops):
                return self._comprehension(part, loops, scope.new_child())
            case ast.DictComp(key, ast.expr() as value, loops):  # `{**each for ...}` has no value.
                pairs = self._comprehension(ast.Tuple([key, value]), loops, scope.new_child())
                if all(isinstance(each, (str, int)) for each, _ in pairs):
                    return dict(pairs)
            case ast.Lambda():
                return PythonDefinition(node, scope)
            case ast.Call():
                return self._evaluate_call(node, scope)
        raise NotConstantError

    def _either(self, test: ast.expr, parts: Sequence[ast.expr], scope: Scope) -> UnresolvedValue:
        with self._unresolved_block(test):
            for part in parts:
                self._value(part, scope)
        return UnresolvedValue(test)

    def _text(self, node: ast.expr, parts: list[Any]) -> Any:
        if (
            all(isinstance(each, str) for each in parts)
            and sum(map(len, parts)) <= constant_folding.LENGTH_MAX
        ):
            return "".join(parts)
        return UnresolvedValue(node, "", tuple(parts))

    def _binary_operation(self, node: ast.expr, left: Any, sign: ast.operator, right: Any) -> Any:
        if not isinstance(sign, (ast.RShift, ast.LShift)) or isinstance(right, int):
            return constant_folding.apply_operator(sign, left, right)
        self.library.current_node = node
        self.library.order.join(*((left, right) if isinstance(sign, ast.RShift) else (right, left)))
        return right

    def _values(self, parts: Sequence[ast.expr], scope: Scope) -> list[Any]:
        found: list[Any] = []
        for part in parts:
            value = self._value(part.value if isinstance(part, ast.Starred) else part, scope)
            found += value if isinstance(part, ast.Starred) and isinstance(value, (list, tuple)) else [value]
        return found

    def _mapping(self, pairs: Sequence[tuple[Any, bool, ast.expr]], scope: Scope) -> dict[Any, Any]:
        """Build a dictionary from (key, is `**`, value) triples. Unresolved entries go under the key `**`."""
        found: dict[Any, Any] = {}
        for key, is_spread, part in pairs:
            value = self._value(part, scope)
            if is_spread and isinstance(value, dict):
                found |= value
            elif is_spread or not isinstance(key, (str, int)):
                found["**"] = UnresolvedValue(part, "", (value,))
            else:
                found[key] = value
        return found

    def _comprehension(self, part: ast.expr, loops: Sequence[ast.comprehension], scope: Scope) -> list[Any]:
        if not loops:
            return [self._value(part, scope)]
        loop, found = loops[0], []
        try:
            for each in constant_folding.elements(self._value(loop.iter, scope)):
                self._assign(loop.target, each, scope)
                self.library.spend(1)
                if all(constant_folding.is_true(self._value(test, scope)) for test in loop.ifs):
                    found += self._comprehension(part, loops[1:], scope)
        except NotConstantError:
            with self._unresolved_block(loop.iter):
                for inner in loops:
                    self._assign(inner.target, UnresolvedValue(inner.target), scope)
                self._value(part, scope)
            raise
        return found

    def _evaluate_call(self, node: ast.Call, scope: Scope) -> Any:
        owner = self._value(node.func.value, scope) if isinstance(node.func, ast.Attribute) else None
        name = getattr(node.func, "attr", "")
        arguments = self._values(node.args, scope)
        named = self._mapping([(each.arg, each.arg is None, each.value) for each in node.keywords], scope)
        options = {str(key): value for key, value in named.items()}
        if (
            name == "partial"
            and "task_id" in options
            and isinstance(owner, (UnresolvedValue, PythonDefinition))
            and owner.name != "functools"
        ):
            return (
                AirflowFactory(owner.last, None, options)
                if isinstance(owner, UnresolvedValue)
                else AirflowFactory(owner.name, owner, options)
            )
        if isinstance(owner, _AIRFLOW_TYPES) or name in ("set_upstream", "set_downstream"):
            return self.library.method(node, owner, name, arguments, options)
        if name and not isinstance(owner, (UnresolvedValue, PythonDefinition)):
            if name in ("append", "extend", "update"):
                self._changed.append(owner)
            try:
                return constant_folding.call_method(owner, name, arguments, options)
            except NotConstantError:
                if isinstance(owner, (list, dict)) and name not in ("get", "index", "count"):
                    self._unresolved_containers[id(owner)] = owner
                raise
        callee = _attribute(node.func, owner, name) if name else self._value(node.func, scope)
        if isinstance(callee, PythonDefinition) and not isinstance(callee.node, ast.ClassDef):
            return self._function(callee, arguments, options)
        if isinstance(callee, UnresolvedValue) and callee.arguments is None:
            with suppress(NotConstantError):
                return constant_folding.call_function(callee.name, arguments, options)
        return self.library.call(node, callee, arguments, options)

    def _function(self, code: PythonDefinition, arguments: list[Any], options: dict[str, Any]) -> Any:
        node = code.node
        assert not isinstance(node, ast.ClassDef)
        if self._depth >= CALL_DEPTH_MAX:
            raise NotImportable(
                f"its function calls are nested more than {CALL_DEPTH_MAX} deep: define the tasks explicitly"
            )
        positional = [*node.args.posonlyargs, *node.args.args]
        defaults = [
            *[None] * (len(positional) - len(node.args.defaults)),
            *node.args.defaults,
            *node.args.kw_defaults,
        ]
        given, rest = bind_arguments(code, arguments), dict(options)
        for each, default in zip([*positional, *node.args.kwonlyargs], defaults, strict=True):
            if each.arg in rest:
                given[each.arg] = rest.pop(each.arg)
            elif each.arg not in given:
                given[each.arg] = self._value(default, code.scope) if default else UnresolvedValue(each)
        if node.args.vararg:
            given.setdefault(node.args.vararg.arg, [])
        if node.args.kwarg:
            given[node.args.kwarg.arg] = rest
        self._depth += 1
        unresolved_count = len(self.library.unresolved_blocks)
        try:
            if isinstance(node, ast.Lambda):
                return self._value(node.body, code.scope.new_child(given))
            self._block(node.body, code.scope.new_child(given))
        except _BlockExit as block_exit:
            return (
                block_exit.value
                if len(self.library.unresolved_blocks) == unresolved_count
                else UnresolvedValue(block_exit.node)
            )
        finally:
            self._depth -= 1
            del self.library.unresolved_blocks[unresolved_count:]
        return None


def _attribute(node: ast.expr, owner: Any, name: str) -> Any:
    match owner, name:
        case UnresolvedValue(last="TriggerRule", arguments=None), _:
            return name.lower()
        case str(), "value":  # `.value` of a `TriggerRule` member
            return owner
        case UnresolvedValue(name=str(first), arguments=None), _ if first:
            return UnresolvedValue(node, f"{first[:200]}.{name}")
        case AirflowTask(), "output":
            return XComArg(owner)
        case XComArg(), "operator":
            return owner.task
        case (AirflowTask(), "task_id") | (Dag(), "dag_id") | (AirflowTaskGroup(), "group_id"):
            return owner.id
        case PurePosixPath(), "stem" | "name":
            return getattr(owner, name)
    return UnresolvedValue(node)
