"""Compiles references to step results, variables, context values, and paths on the current value."""

from __future__ import annotations

from contextvars import ContextVar

from node.language.expressions.context import EvalContext
from node.language.expressions.parts import CompiledPart, EvalClosure
from node.language.expressions.paths import MISSING, compile_path
from node.language.values import Value


def compile_name(text: str) -> CompiledPart:
    """Compile a reference by name (forms 5 to 10 in the language specification)."""
    if text.startswith("node."):
        return CompiledPart(compile_result_reference(text[5:]))
    if text.startswith("variables."):
        return CompiledPart(compile_variable(text[10:]))
    if text.startswith("context."):
        return CompiledPart(compile_context_reference(text[8:]))
    if text == "input" or text == "item":
        return CompiledPart(_current_value)
    for root in ("item.", "input."):
        if text.startswith(root):
            path = text[len(root) :]
            break
    else:
        return CompiledPart(_bare_path(text))
    if path and "." not in path and "(" not in path and "[" not in path and path != "length":
        return CompiledPart(_field(path))
    follow = compile_path(path)
    return CompiledPart(lambda context: follow(context.value))


def _field(name: str) -> EvalClosure:
    def field(context: EvalContext) -> Value:
        value = context.value
        return value.get(name, MISSING) if type(value) is dict else MISSING

    return field


def _bare_path(text: str) -> EvalClosure:
    follow = compile_path(text)

    def bare_path(context: EvalContext) -> Value:
        return MISSING if context.value is None else follow(context.value)

    return bare_path


def _current_value(context: EvalContext) -> Value:
    return context.value


def current_value_unwrapped(context: EvalContext) -> Value:
    value = context.value
    while type(value) is dict and "value" in value:
        value = value["value"]
    return value


referenced_step_ids: ContextVar[set[str] | None] = ContextVar("named_steps", default=None)
"""If set, collects the step ids that an expression may reference while it is being compiled.

For `node.a + 1`, these are `a` and `a + 1`. The original engine looks up the latter if there is no step `a`.
"""


def compile_result_reference(rest: str) -> EvalClosure:
    """Compile `node.<rest>`. The step id ends at the first dot."""
    step_id, dot, path = rest.partition(".")
    if (named := referenced_step_ids.get()) is not None:
        named.add(step_id)
    if not dot:
        return lambda context: context.results.get(step_id, MISSING)
    follow = compile_path(path)

    def result_path(context: EvalContext) -> Value:
        value = context.results.get(step_id, MISSING)
        return MISSING if value is MISSING else follow(value)

    return result_path


def compile_context_reference(name: str) -> EvalClosure:
    """Compile `context.<name>`. The name is everything after the dot."""
    return lambda context: context.context.get(name, MISSING)


def compile_variable(rest: str) -> EvalClosure:
    """Compile `variables.<rest>`. The name ends at the first dot or bracket.

    If no such variables exist, `item` and `input` resolve to the current value, unless it is null.
    """
    end = min((at for at in (rest.find("."), rest.find("[")) if at >= 0), default=len(rest))
    name = rest[:end]
    get: EvalClosure
    if name in ("item", "input"):

        def get(context: EvalContext) -> Value:
            value = context.variables.get(name, MISSING)
            if value is MISSING and context.value is not None:
                return context.value
            return value
    else:

        def get(context: EvalContext) -> Value:
            return context.variables.get(name, MISSING)

    if end == len(rest):
        return get
    follow = compile_path(rest[end:].removeprefix("."))

    def variable_path(context: EvalContext) -> Value:
        value = get(context)
        return MISSING if value is MISSING else follow(value)

    return variable_path
