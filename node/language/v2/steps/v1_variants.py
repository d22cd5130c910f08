"""Version 2 variants of version 1 step functions, which reject or handle what version 1 silently ignores.

They receive their data in the version 1 format (node/language/v2/step_types.py).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from node.language.datetimes import is_date_time
from node.language.steps.arithmetic import Arithmetic
from node.language.steps.array_shapes import run_range, run_zip
from node.language.steps.base import RunFunction, RunState, Services, Step, StepFailed
from node.language.steps.extract_transform import run_extract
from node.language.steps.operations import run_operation
from node.language.steps.schema import run_schema_validator_v2
from node.language.steps.state import run_accumulator, run_context_constant, run_context_variable, run_counter
from node.language.v2.expressions import operators
from node.language.v2.expressions.missing_fields import field_hint
from node.language.v2.expressions.operators import kind_name
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.steps.expression_steps import array_of
from node.language.values import Value


def _with_data(step: Step, **fields: Any) -> Step:
    return Step(step.id, step.type, {**(step.data or {}), **fields}, step.raw, step.policy, step.index)


def run_range_of_numbers(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Run `range`, and reject non-numeric bounds, which version 1 treats as 0 or 10.

    A range of big integers is counted from 0 and then shifted.
    """
    start, end = (step.data or {})["start"], (step.data or {})["end"]
    for name, value in (("start", start), ("end", end)):
        if value is not None and type(value) is not float and type(value) is not int:
            text = f"range.{name} must be a number, got {kind_name(value)}"
            raise StepFailed(text, code="wrong_type", retryable=False)
    if int not in (type(start), type(end)) or None in (start, end):
        return run_range(step, inputs, state, services)
    counted = run_range(
        _with_data(step, start=0.0, end=operators.subtract(end, start)), inputs, state, services
    )
    return {
        **counted,
        "range": [operators.add(start, at) for at in counted["range"]],
        "start": start,
        "end": end,
    }


_EXACT: Final = Arithmetic(
    frozenset({float, int}), operators.add, operators.subtract, operators.multiply, operators.divide
)


def _with_exact_arithmetic(run: Callable[..., Value]) -> RunFunction:
    """Wrap a step function so that it calculates exactly with big integers."""

    def run_exact(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
        try:
            return run(step, inputs, state, services, _EXACT)
        except ExpressionError as error:
            raise StepFailed(f"{step.type}: {error.reason}", retryable=False) from None

    return run_exact


def run_zip_of_arrays(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Run `zip`, and accept the results of array steps in `arrays`.

    Nulls are skipped. Any other value that is not an array is an error, while version 1 drops it.
    """
    given = (step.data or {})["arrays"]
    if given is None:
        return run_zip(step, inputs, state, services)
    if not isinstance(given, list):
        text = f"zip.arrays must be an array of arrays, got {kind_name(given)}"
        raise StepFailed(text, code="wrong_type", retryable=False)
    arrays = [array_of(step, [item]) for item in given if item is not None]
    return run_zip(_with_data(step, arrays=arrays), inputs, state, services)


def run_extract_of_fields(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Run `extract`, and reject a missing field in `fields`, which version 1 omits from the result."""
    data = step.data or {}
    if inputs and type(inputs[0]) is dict:
        for name in data["fields"] or () if data["field"] is None else [data["field"]]:
            if name not in inputs[0]:
                hint = (
                    field_hint(name, inputs[0])
                    or "; to select optional fields, use the function pick(input, […])"
                )
                raise StepFailed(
                    f"extract: the input has no field {name!r}{hint}", code="expression", retryable=False
                )
    return run_extract(step, inputs, state, services)


def _with_values_of_v2(run: RunFunction) -> RunFunction:
    """Wrap a context step so that it preserves big integers, and time strings with `t`, `z` or a leap second."""

    def run_context(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
        values = [_converted(entry) for entry in (step.data or {})["context_values"] or ()]
        return run(_with_data(step, context_values=values), inputs, state, services)

    return run_context


def _converted(entry: Mapping[str, Any]) -> Mapping[str, Any]:
    kind, value = entry.get("type"), entry.get("value")
    if (kind == "time_string" and type(value) is str and is_date_time(value)) or (
        kind == "number" and type(value) is int
    ):
        return {**entry, "type": None}
    return entry


VARIANTS: Final[Mapping[str, RunFunction]] = {
    "range": run_range_of_numbers,
    "zip": run_zip_of_arrays,
    "extract": run_extract_of_fields,
    "operation": _with_exact_arithmetic(run_operation),
    "accumulator": _with_exact_arithmetic(run_accumulator),
    "counter": _with_exact_arithmetic(run_counter),
    "schema_validator": run_schema_validator_v2,
    "context_variable": _with_values_of_v2(run_context_variable),
    "context_constant": _with_values_of_v2(run_context_constant),
}
