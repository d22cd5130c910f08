"""The building blocks of compiled expressions, and the evaluation budget."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from node.language.errors import LimitExceeded
from node.language.expressions.context import EvalContext
from node.language.expressions.paths import MISSING
from node.language.values import Value

steps_max: Final = 5_000_000  # evaluation steps (array elements, nested calls): a few seconds

EvalClosure = Callable[[EvalContext], Value]


@dataclass(frozen=True, slots=True)
class CompiledPart:
    """A compiled subexpression. A `constant` one has the same value in every context."""

    run: EvalClosure
    constant: bool = False
    value: Value = None


def constant(value: Value) -> CompiledPart:
    return CompiledPart(lambda context: value, True, value)


MISSING_PART: Final = constant(MISSING)


def charge(context: EvalContext, steps: int) -> None:
    """Count evaluation steps, and raise `LimitExceeded` if they exceed `steps_max`."""
    context.spent += steps
    if context.spent > steps_max:
        raise LimitExceeded(f"expression takes too many evaluation steps (limit: {steps_max})")


def child_context(context: EvalContext, value: Value) -> EvalContext:
    """Return a context with a new current value, in which the variables `item` and `input` are unchanged."""
    variables = context.variables
    if context.value is not None and not ("item" in variables and "input" in variables):
        variables = {"item": context.value, "input": context.value, **variables}
    inner = EvalContext(value, variables, context.context, context.results)
    inner.spent = context.spent
    return inner
