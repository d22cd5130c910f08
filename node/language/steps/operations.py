"""Arithmetic, text operations and the expression step."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from node.language import codec
from node.language.steps import casing
from node.language.steps.arithmetic import FLOATS, Arithmetic
from node.language.steps.base import EvalError, Field, RunState, Services, Step, StepFailed, StepType
from node.language.values import Value, byte_len
lazy from node.language.expressions import evaluate_condition, evaluate_value
lazy from node.language.expressions.context import EvalContext

repeat_bytes_max: Final = codec.size_max  # longer text cannot be passed on, and crashes the original engine


def run_operation(
    step: Step,
    inputs: Sequence[Value],
    state: RunState,
    services: Services,
    arithmetic: Arithmetic = FLOATS,
) -> Value:
    """Apply an arithmetic operation to the first two inputs, which must be numbers.

    Language version 1 accepts only float64, not ints or numeric strings.
    """
    assert step.data is not None
    if len(inputs) < 2:
        raise StepFailed(f"operation needs 2 inputs, got {len(inputs)}")
    left, right = inputs[0], inputs[1]
    if not arithmetic.kinds.issuperset((type(left), type(right))):
        raise StepFailed("operation inputs must be numbers")
    match step.data["op"]:
        case "add":
            return arithmetic.add(left, right)
        case "subtract":
            return arithmetic.subtract(left, right)
        case "multiply":
            return arithmetic.multiply(left, right)
        case "divide":
            if right == 0.0:
                raise StepFailed("division by zero")
            return arithmetic.divide(left, right)
        case op:
            raise StepFailed(f"unknown operation: {op}")


_CASE_CHANGES: Mapping[str, Callable[[str], str]] = {
    "uppercase": casing.upper,
    "lowercase": casing.lower,
    "titlecase": casing.title,
    "camelcase": casing.camel,
    "inversecase": casing.inverse,
}


def run_text_operation(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Change the case of the first input, repeat it, or concatenate all inputs."""
    assert step.data is not None
    if not inputs:
        raise StepFailed("text operation needs at least 1 input")
    op = step.data["text_op"]
    if op == "concat":
        return _concat(inputs, step.data["separator"])
    if op == "repeat":
        return _repeat(inputs[0], step.data["repeat_n"])
    text = inputs[0]
    if type(text) is not str:
        raise StepFailed("text operation input must be text/string")
    change = _CASE_CHANGES.get(op)
    if change is None:
        raise StepFailed(f"unknown text operation: {op}")
    return change(text)


def _concat(inputs: Sequence[Value], separator: str | None) -> str:
    for position, text in enumerate(inputs):
        if type(text) is not str:
            raise StepFailed(f"concat operation input {position} must be text/string")
    return (separator or "").join(inputs)


def _repeat(text: Value, count: int | None) -> str:
    if type(text) is not str:
        raise StepFailed("repeat operation input must be text/string")
    if count is None:
        raise StepFailed("repeat operation requires repeat_n field")
    if count < 0:
        raise StepFailed(f"repeat_n must be non-negative, got {count}")
    if byte_len(text) * count > repeat_bytes_max:
        raise StepFailed(
            f"repeat operation result too long (limit: {repeat_bytes_max} bytes)", retryable=False
        )
    return text * count


def run_expression(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Evaluate an expression. If it has no value, evaluate it as a condition, so an unknown name gives false."""
    assert step.data is not None
    if not inputs:
        raise StepFailed("expression node needs at least 1 input")
    text, value = step.data["expression"], inputs[0]
    if text == "":
        return {"result": value, "warning": "no expression specified"}
    context = EvalContext(value, {**state.variables, "input": value}, state.context, state.results)
    try:
        return evaluate_value(text, context)
    except EvalError as no_value:
        try:
            return evaluate_condition(text, context)
        except EvalError:
            raise StepFailed(f"expression evaluation failed: {no_value}") from no_value


STEP_TYPES = (
    StepType("operation", (Field("op", "string", required=True),), "pure", run_operation, "OperationData"),
    StepType(
        "text_operation",
        (
            Field("text_op", "string", required=True),
            Field("separator", "string"),
            Field("repeat_n", "integer"),
        ),
        "pure",
        run_text_operation,
        "TextOperationData",
    ),
    StepType(
        "expression",
        (Field("expression", "string", required=True),),
        "pure",
        run_expression,
        "ExpressionData",
    ),
)
