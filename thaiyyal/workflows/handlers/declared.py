"""Finds the handlers that a workflow function declares with `@ctx.query`, `@ctx.update` and `@ctx.on_signal`."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, NoReturn

from thaiyyal.contract.conversion import hints_of, problem_of
from thaiyyal.contract.docstrings import read_docstring
from thaiyyal.workflows.declarations import NAME
from thaiyyal.workflows.errors import WorkflowInvalid
from thaiyyal.workflows.handlers.side_effects import (
    HandlerNode,
    changed_names,
    endless_wait,
    first_change,
    forgotten_nonlocal,
    inert_lines,
)
from thaiyyal.workflows.sources import UNKNOWN, FunctionSource, last_name

SIGNAL, UPDATE, QUERY = "signal", "update", "query"
_KINDS: Final = {"on_signal": SIGNAL, "update": UPDATE, "query": QUERY}
handlers_max: Final = 100
"""The number of handlers of one workflow."""


@dataclass(frozen=True, eq=False)
class HandlerSite:
    """One handler in the source."""

    kind: str
    name: str
    is_concurrent: bool
    description: str
    parameter: str  # that receives the payload, or ""
    has_default: bool
    hint: Any  # of the payload
    signature: Callable[..., Any]  # a function with the handler's annotations, which is never called
    file: str
    line: int
    inert_until: int  # See `inert_lines`.
    inert_from: int
    inert_names: frozenset[str]  # The variables in the lines up to `inert_until`.
    while_loops: tuple[range, ...]  # Their lines.
    changes: frozenset[str]  # See `changed_names`.


def find_handlers(
    sources: Iterable[FunctionSource], is_context: Callable[[FunctionSource, ast.expr], bool]
) -> dict[str, HandlerSite]:
    """Return the handlers by name. Raises `WorkflowInvalid`."""
    found: dict[str, HandlerSite] = {}
    for source in sources:
        decorators: set[ast.AST] = set()
        exclusive: list[HandlerNode] = []
        for node in source.walk():
            for decorator in node.decorator_list if isinstance(node, HandlerNode) else ():
                method = decorator.func if isinstance(decorator, ast.Call) else decorator
                if (
                    isinstance(method, ast.Attribute)
                    and method.attr == "signal"
                    and is_context(source, method.value)
                ):
                    _refuse(source, decorator, "a signal handler is declared with @ctx.on_signal")
                if last_name(method) == "validator" and any(
                    last_name(getattr(method, "value", method)) == each.name for each in exclusive
                ):
                    _refuse(
                        source, decorator, "an update has no validator; raise Rejected before its first await"
                    )
                if (
                    isinstance(method, ast.Attribute)
                    and method.attr in _KINDS
                    and is_context(source, method.value)
                ):
                    assert isinstance(node, HandlerNode)
                    decorators.add(decorator)
                    site = _read_handler(source, node, _KINDS[method.attr], decorator)
                    if (other := found.setdefault(site.name, site)) is not site:
                        _refuse(
                            source, node, f"the handler on line {other.line} has the name {site.name} too"
                        )
                    exclusive += [] if site.is_concurrent or site.kind == QUERY else [node]
                    if len(found) > handlers_max:
                        _refuse(source, node, f"a workflow can have {handlers_max} handlers")
        for (
            node
        ) in source.walk():  # Other objects whose name ends with `context` have `update` and `query` too.
            if isinstance(node, ast.Call) and node not in decorators and isinstance(node.func, ast.Attribute):
                is_ours = node.func.attr in _KINDS and last_name(node.func.value) == "ctx"
                if is_ours and node.args and type(source.constant(node.args[0])) is str:
                    _refuse(
                        source, node, f"write @ctx.{node.func.attr}(…) above a function, as its decorator"
                    )
        for handler in exclusive:
            if wait := endless_wait(source, handler, exclusive):
                text = (
                    f"{handler.name} waits for a change that only another handler makes, but handlers run one at a "
                    "time; declare it with concurrent=True"
                )
                _refuse(source, wait, text)
    return found


def check_restarts(
    source: FunctionSource, restarts: Iterable[ast.Call], handlers: Iterable[HandlerSite]
) -> None:
    """Raise `WorkflowInvalid` if a restart leaves out an input of the workflow function that a handler changes."""
    inputs = {each.arg for each in ast.walk(source.node.args) if isinstance(each, ast.arg)}
    for call in restarts:
        given = {each.arg for each in call.keywords}
        for handler in handlers if None not in given else ():
            if handler.file == source.file and (lost := sorted((handler.changes & inputs) - given)):
                text = (
                    f"{handler.name} changes {lost[0]}, but this restart would go back to its value at the start; "
                    f"pass {lost[0]}={lost[0]}"
                )
                _refuse(source, call, text)


def _refuse(source: FunctionSource, node: ast.stmt | ast.expr, text: str) -> NoReturn:
    raise WorkflowInvalid(text, source.file, node.lineno)


def _read_handler(source: FunctionSource, node: HandlerNode, kind: str, decorator: ast.expr) -> HandlerSite:
    given, keywords = (decorator.args, decorator.keywords) if isinstance(decorator, ast.Call) else ([], [])
    name = source.constant(given[0]) if given else node.name
    if type(name) is not str or not NAME.match(name) or given[1:]:
        _refuse(
            source,
            node,
            "the name of a handler must be a constant of up to 100 letters, digits, `_`, `-` and `.`",
        )
    options = {each.arg: source.constant(each.value) for each in keywords}
    is_concurrent = options.pop("concurrent", False) if kind != QUERY else False
    if options or type(is_concurrent) is not bool:
        _refuse(source, node, f"{kind} {name} takes only its name{', and concurrent=True' * (kind != QUERY)}")
    if kind == QUERY and isinstance(node, ast.AsyncFunctionDef):
        _refuse(
            source, node, f"query {name} cannot wait or make calls; write it with `def`, or use @ctx.update"
        )
    if kind == QUERY and (change := first_change(node)):
        text = f"query {name} must not change {ast.unparse(change)}; work on a copy, or use @ctx.update"
        _refuse(source, change, text)
    if kind != QUERY and (local := forgotten_nonlocal(source, node)):
        text = (
            f"this assignment creates a new variable, so the function's {local.id} would not change; "
            f"write `nonlocal {local.id}` at the start of {node.name}, or use another name"
        )
        _refuse(source, local, text)
    if any(isinstance(each, ast.ClassDef) and node in each.body for each in source.walk()):
        _refuse(source, node, f"{kind} {name} cannot be a method; declare a function that calls the method")
    parameters = [*node.args.posonlyargs, *node.args.args]
    if parameters[1:] or node.args.kwonlyargs or node.args.vararg or node.args.kwarg:
        text = f"{kind} {name} can have one parameter, for its payload; use a dataclass for several values"
        _refuse(source, node, text)
    signature = _signature(source, node, parameters)
    hints, parameter = hints_of(signature), parameters[0].arg if parameters else ""
    for field, label in (("payload", parameter), ("return", "result")):
        if problem := problem_of(hints.get(field, Any), label, is_sent=field == "return"):
            _refuse(source, node, f"{kind} {name}: {problem}")
    # A sender of signals, such as a webhook, may not be able to leave its payload out.
    hint = hints["payload"] if parameter else Any if kind == SIGNAL else type(None)
    inert_until, inert_from = inert_lines(source, node) if len(node.decorator_list) == 1 else (0, 2**31)
    parts = list(ast.walk(node))
    return HandlerSite(
        kind,
        name,
        is_concurrent,
        read_docstring(ast.get_docstring(node) or "").summary,
        parameter,
        bool(node.args.defaults),
        hint,
        signature,
        source.file,
        node.lineno,
        inert_until,
        inert_from,
        frozenset(each.id for each in parts if isinstance(each, ast.Name) and each.lineno <= inert_until),
        tuple(
            range(each.lineno, (each.end_lineno or 0) + 1) for each in parts if isinstance(each, ast.While)
        ),
        frozenset(changed_names(node)),
    )


def _signature(source: FunctionSource, node: HandlerNode, parameters: list[ast.arg]) -> Callable[..., Any]:
    """Return a function with the annotations of a handler, which does not exist until the workflow runs."""

    def annotation(given: ast.expr | None) -> Any:
        if isinstance(given, ast.Constant) and isinstance(given.value, str):
            given = ast.parse(given.value, mode="eval").body
        hint = Any if given is None else source.evaluate(given)
        if given is not None and hint is UNKNOWN:
            text = f"the annotation {ast.unparse(given)} must be defined at module level, outside `if TYPE_CHECKING`"
            _refuse(source, node, text)
        return hint

    def signature() -> None: ...

    kind = inspect.Parameter.POSITIONAL_ONLY
    signature.__signature__ = inspect.Signature(  # type: ignore[attr-defined]
        [inspect.Parameter("payload", kind, annotation=annotation(each.annotation)) for each in parameters],
        return_annotation=annotation(node.returns),
    )
    return signature
