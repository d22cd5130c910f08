"""The entry points of the evaluators. Each expression is compiled once and stored in a bounded cache."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Final

from node.language.errors import EvalError, LimitExceeded
from node.language.expressions.compare import compile_simple
from node.language.expressions.compiler import Compiler, length_max, ternary_parts
from node.language.expressions.context import EvalContext
from node.language.expressions.parts import CompiledPart, EvalClosure
from node.language.expressions.paths import MISSING
from node.language.steps.casing import trim_space
from node.language.values import Value

cached_max: Final = 4096  # enough for a few hundred definitions, at about 2 KB per expression


def evaluate_condition(text: str, context: EvalContext) -> bool:
    """Evaluate a condition (EB).

    Raises `EvalError` if it has no result, `EngineCrash` or `LimitExceeded`.
    """
    context.spent = 0
    try:
        result = compiled_condition(text)(context)
    except RecursionError as error:
        raise LimitExceeded("expression too deeply nested") from error
    if result is MISSING:
        raise EvalError(f"could not evaluate condition: {trim_space(text)}")
    return result  # type: ignore[no-any-return]


def evaluate_value(text: str, context: EvalContext) -> Value:
    """Evaluate a value expression (EV).

    Raises `EvalError` if it has no value, `EngineCrash` or `LimitExceeded`.
    """
    context.spent = 0
    try:
        value = compiled_value(text)(context)
    except RecursionError as error:
        raise LimitExceeded("expression too deeply nested") from error
    if value is MISSING:
        raise EvalError(_describe_failure(text, context))
    return value


def _describe_failure(text: str, context: EvalContext) -> str:
    """Return the error message. For a ternary, it names the part that failed, as the original engine does."""
    text = trim_space(text)
    while (parts := ternary_parts(text)) is not None:
        is_met = compiled_condition(parts[0])(context)
        if is_met is MISSING:
            return f"could not evaluate condition: {trim_space(parts[0])}"
        text = trim_space(parts[1 if is_met else 2])
    return f"could not evaluate expression: {text}"


def simple_condition(text: str, value: Value) -> bool:
    """Evaluate a simple condition (SC), such as `> 5`, against a float or an object's `value` field."""
    return _compiled_simple(text)(value)


@lru_cache(maxsize=cached_max)
def compiled_condition(text: str) -> EvalClosure:
    """Return the closure that `evaluate_condition` uses, for loops over items.

    It returns `MISSING` instead of raising `EvalError`. The caller must reset `context.spent` to 0 before each call.
    """
    return _compile(Compiler().condition, text)


@lru_cache(maxsize=cached_max)
def compiled_value(text: str) -> EvalClosure:
    """Return the closure that `evaluate_value` uses. See `compiled_condition`."""
    return _compile(Compiler().value, text)


@lru_cache(maxsize=cached_max)
def compiled_arithmetic(text: str) -> EvalClosure:
    """Return the closure of an arithmetic expression (EA), which gives a float or `MISSING`."""
    return _compile(Compiler().arithmetic, text)


@lru_cache(maxsize=cached_max)
def _compiled_simple(text: str) -> Callable[[Value], bool]:
    return compile_simple(text)


def _compile(compile_part: Callable[[str], CompiledPart], text: str) -> EvalClosure:
    if len(text) > length_max:
        raise LimitExceeded(f"expression too long: {len(text)} characters (limit: {length_max})")
    try:
        return compile_part(text).run
    except RecursionError as error:  # the caller's own stack may be deep already
        raise LimitExceeded("expression too deeply nested") from error
