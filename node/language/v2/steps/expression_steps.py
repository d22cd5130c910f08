"""The step types of language version 2 whose data contains expressions.

Results have the same shapes as in version 1 (docs/reference/language/README.md). Cases that version 1 silently ignores
are errors here: an input that is not an array, a non-boolean condition, and an element that cannot be evaluated.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import compress
from typing import Any

from node.language.steps.base import RunState, Services, Step, StepFailed
from node.language.v2.expressions.grammar import CompiledExpression, compile_expression
from node.language.v2.expressions.missing_fields import absent_field_problem
from node.language.v2.expressions.numeric_strings import check_distinct, check_sort_keys, sort_step_message
from node.language.v2.expressions.operators import (
    conversion_hint,
    json_text,
    kind_name,
    sum_numbers,
    to_plain_value,
)
from node.language.v2.expressions.ordering import sorted_by
from node.language.v2.expressions.scope import ExpressionError, ExpressionScope
from node.language.v2.value_previews import describe_element, preview_value
from node.language.values import Value
lazy from node.language.v2.expressions.functions import distinct_by, grouped_by

ARRAY_KEYS = (
    "range", "filtered", "results", "sorted", "sliced", "reversed", "unique", "flattened", "chunks", "compacted",
    "sample", "zipped", "passed", "transposed", "items", "data", "values", "array",
)  # fmt: skip
"""The keys where an array step looks for its array in another step's result. The first match wins."""


def scope_of(inputs: Sequence[Value], state: RunState, services: Services, **names: Value) -> ExpressionScope:
    """Build the scope for a step's expressions. `names` adds or overrides names."""
    current = inputs[0] if inputs else None
    loop = state.loop
    scope: dict[str, Value] = {
        "input": current,
        "item": current if loop is None else loop["item"],
        "inputs": state.inputs,
        "context": state.context,
        "variables": state.variables,
        "execution": {"id": state.execution_id},
    }
    if loop is not None:
        scope["loop"] = loop
        scope["index"] = loop["index"]
    if names:
        scope.update(names)
    return ExpressionScope(
        scope,
        current=current,
        nodes=state.results,
        now=services.now,
        secrets=services.secrets,
        link=services.link,
    )


def _data(step: Step) -> dict[str, Any]:
    return dict(step.data or {})


def _compiled(step: Step, field: str, text: Value) -> CompiledExpression:
    """Compile the expression in `field`. Raises `StepFailed` with the step type, field and position."""
    if type(text) is not str:
        raise StepFailed(
            f"{step.type} needs an expression in {field!r}", code="invalid_data", retryable=False
        )
    try:
        return compile_expression(text)
    except ExpressionError as error:
        raise expression_failure(step, field, error) from error


def expression_failure(step: Step, field: str, error: ExpressionError) -> StepFailed:
    """Convert an expression error to a non-retryable step failure."""
    place = field if field == step.type else f"{step.type}.{field}"
    return StepFailed(f"{place}: {error}", code="expression", retryable=False)


def _first(step: Step, inputs: Sequence[Value]) -> Value:
    if not inputs:
        raise StepFailed(f"{step.type} needs an input: no step leads to it", code="no_input", retryable=False)
    return inputs[0]


def array_of(step: Step, inputs: Sequence[Value]) -> list[Value]:
    """Return the step's first input as an array, or the main array of another array step's result."""
    value = _first(step, inputs)
    if not isinstance(value, (list, dict)):
        value = to_plain_value(value)
    if isinstance(value, list):
        return value
    if type(value) is dict:
        for key in ARRAY_KEYS:
            if isinstance(value.get(key), list):
                return value[key]  # type: ignore[no-any-return]
    raise StepFailed(
        f"{step.type} needs an array, got {kind_name(value)}", code="wrong_type", retryable=False
    )


class ElementEvaluator:
    """Evaluates an expression for each element of an array, and reuses one scope for all of them."""

    __slots__ = ("compiled", "field", "items", "scope", "step")

    def __init__(
        self, step: Step, field: str, text: Value, state: RunState, services: Services, items: list[Value]
    ) -> None:
        self.step = step
        self.field = field
        self.items = items
        self.compiled = _compiled(step, field, text)
        self.scope = scope_of([None], state, services, items=items)

    def values(self, *, is_condition: bool = False) -> Iterator[Value]:
        """Yield the value for each element, which is evaluated on demand. A condition must give a boolean."""
        scope, names, run = self.scope, self.scope.names, self.compiled.run
        index = 0.0
        try:
            for item in self.items:
                names["item"] = names["input"] = scope.current = item
                names["index"] = index
                value = run(scope)
                if is_condition and value is not True and value is not False:
                    raise ExpressionError(
                        f"a condition must give true or false, this gives {kind_name(value)}", 0
                    )
                yield value
                index += 1.0
        except ExpressionError as error:
            raise self._failed(error, int(index)) from None

    def _failed(self, error: ExpressionError, index: int) -> StepFailed:
        located = error if error.text else type(error)(error.reason, error.position, self.compiled.text)
        return StepFailed(
            f"{self.step.type}.{self.field} at {describe_element(index, self.scope.current)}: {located}",
            code="expression",
            retryable=False,
        )


# --- step functions ---------------------------------------------------------------------------------------


def run_expression(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    compiled = _compiled(step, "expression", _data(step)["expression"])
    try:
        return compiled.evaluate(scope_of(inputs, state, services))
    except ExpressionError as error:
        raise expression_failure(step, "expression", error) from None


def condition_holds(step: Step, field: str, text: Value, scope: ExpressionScope) -> bool:
    """Evaluate the condition in `field`. Raises `StepFailed` if that fails or the result is not a boolean."""
    try:
        return _compiled(step, field, text).condition(scope)
    except ExpressionError as error:
        raise expression_failure(step, field, error) from None


def run_condition(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return the first input and whether it meets the condition. The ports are `true` and `false`."""
    text = _data(step)["condition"]
    met = condition_holds(step, "condition", text, scope_of(inputs, state, services))
    return {
        "value": inputs[0] if inputs else None,
        "condition_met": met,
        "condition": text,
        "path": "true" if met else "false",
        "true_path": met,
        "false_path": not met,
    }


def run_switch(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Select the first matching case, or the default. The `output_path` of each case is a port."""
    scope, value = scope_of(inputs, state, services), inputs[0] if inputs else None
    cases = _data(step)["cases"]
    for position, case in enumerate(cases):
        if case.get("is_default"):
            path = case.get("output_path") or "default"
            return {
                "value": value,
                "matched": False,
                "case": "default",
                "output_path": path,
                "case_index": float(position),
            }
        when = case.get("when")
        if condition_holds(step, f"cases[{position}].when", when, scope):
            path = case["output_path"]
            return {
                "value": value,
                "matched": True,
                "case": when,
                "output_path": path,
                "case_index": float(position),
            }
    raise StepFailed("no case of the switch holds, and it has no default", code="no_case", retryable=False)


def run_filter(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return the elements that meet the condition."""
    items, condition = array_of(step, inputs), _data(step)["condition"]
    elements = ElementEvaluator(step, "condition", condition, state, services, items)
    selected = list(compress(items, elements.values(is_condition=True)))
    return {
        "filtered": selected,
        "input_count": float(len(items)),
        "output_count": float(len(selected)),
        "skipped_count": float(len(items) - len(selected)),
        "error_count": 0.0,
        "condition": condition,
        "is_array": True,
    }


def run_map(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Map each element to an expression's value or to one of its fields."""
    items, data = array_of(step, inputs), _data(step)
    if data.get("field"):
        results = _column(step, items, data["field"], "expression")
    else:
        elements = ElementEvaluator(step, "expression", data.get("expression"), state, services, items)
        results = list(elements.values())
    count = float(len(items))
    return {
        "results": results,
        "input_count": count,
        "output_count": count,
        "successful": count,
        "failed": 0.0,
    }


def _column(step: Step, items: list[Value], field: str, alternative: str) -> list[Value]:
    """Return a field of each element, and fail if none has it. `alternative` names the expression setting."""
    if problem := absent_field_problem(items, [field]):
        text = f"{step.type}: {problem} If it is optional, use the {alternative} {_path_to(field)} ?? null"
        raise StepFailed(text, code="expression", retryable=False)
    return _fields(step, items, field)


def _fields(step: Step, items: list[Value], field: str) -> list[Value]:
    return [
        item.get(field) if type(item) is dict else _field_of(step, item, field, index)
        for index, item in enumerate(items)
    ]


def _path_to(field: str) -> str:
    """Return the expression that reads a field of the current element."""
    return f"item.{field}" if field.isascii() and field.isidentifier() else f"item[{json_text(field)}]"


def _field_of(step: Step, item: Value, field: str, index: int = -1) -> Value:
    """Return a field of an element, or None if it is missing."""
    if type(item) is not dict:
        which = f" at {describe_element(index, item)}" if index >= 0 else ""
        raise StepFailed(
            f"{step.type} takes field {field!r} of objects, got {kind_name(item)}{which}",
            code="wrong_type",
            retryable=False,
        )
    return item.get(field)


def run_reduce(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Reduce the elements to one value. The expression can read `accumulator`, `item` and `index`."""
    items, data = array_of(step, inputs), _data(step)
    start = data.get("initial_value")
    accumulator = start if "initial_value" in data else 0.0
    elements = ElementEvaluator(step, "expression", data["expression"], state, services, items)
    names = elements.scope.names
    names["accumulator"] = accumulator
    for accumulator in elements.values():
        names["accumulator"] = accumulator
    count = float(len(items))
    return {
        "result": accumulator,
        "initial_value": start,
        "final_value": accumulator,
        "input_count": count,
        "iterations": count,
        "successful": count,
        "failed": 0.0,
    }


def _condition_field(data: dict[str, Any]) -> tuple[str, Value]:
    """Return the name and text of the condition of `find` or `partition`. The editor calls it `expression`."""
    return (
        ("condition", data["condition"])
        if data.get("condition") is not None
        else ("expression", data.get("expression"))
    )


def run_find(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Return the first element that meets the condition."""
    items, data = array_of(step, inputs), _data(step)
    field, condition = _condition_field(data)
    elements = ElementEvaluator(step, field, condition, state, services, items)
    for index, is_met in enumerate(elements.values(is_condition=True)):
        if is_met:
            return {"found": items[index], "condition": condition, "index": float(index)}
    return {"found": None, "not_found": True, "condition": condition, "input_count": float(len(items))}


def run_partition(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Split the elements into those that meet the condition and the rest."""
    items, data = array_of(step, inputs), _data(step)
    field, condition = _condition_field(data)
    elements = ElementEvaluator(step, field, condition, state, services, items)
    passed: list[Value] = []
    others: list[Value] = []
    for item, is_met in zip(items, elements.values(is_condition=True), strict=True):
        (passed if is_met else others).append(item)
    return {
        "passed": passed,
        "failed": others,
        "passed_count": float(len(passed)),
        "failed_count": float(len(others)),
        "input_count": float(len(items)),
        "condition": condition,
    }


def _keys(
    step: Step, field: str | None, state: RunState, services: Services, items: list[Value]
) -> list[Value]:
    """Return each element's key for sorting, grouping or comparing: `key`, or else `field`, or else the element."""
    if text := _data(step).get("key"):
        elements = ElementEvaluator(step, "key", text, state, services, items)
        return list(elements.values())
    return _column(step, items, field, "key") if field else items


def run_sort(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Sort by the `key` expression or by `field`, in `asc` or `desc` order. The sort is stable, with nulls first."""
    items, data = array_of(step, inputs), _data(step)
    order = (data.get("order") or "asc").lower()
    key, field = data.get("key"), data.get("field")
    keys = _keys(step, field, state, services, items)
    try:
        if not (key and compile_expression(key).is_text):
            check_sort_keys(keys, sort_step_message(key or (_path_to(field) if field else "item")))
        result = sorted_by(keys, items, order)
    except ExpressionError as error:
        raise expression_failure(step, "key" if key else "field" if field else "sort", error) from None
    return {"sorted": result, "count": float(len(items)), "field": field or "", "order": order}


def run_unique(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Remove duplicates by the `key` expression, `field` or `by_field`. The first occurrence stays."""
    items, data = array_of(step, inputs), _data(step)
    field = None if data.get("key") else data.get("field") or data.get("by_field")
    keys = _keys(step, field, state, services, items)
    try:
        check_distinct(keys)
    except ExpressionError as error:
        raise expression_failure(step, "unique", error) from None
    for index, item in enumerate(items if field and None in keys else ()):
        if field and field not in item:
            raise StepFailed(
                f"unique: {describe_element(index, item)} has no field {field!r}; to keep all such rows, use the key "
                f"{_path_to(field)} ?? [index]",
                code="expression",
                retryable=False,
            )
    selected = distinct_by(keys, items)
    return {
        "unique": selected,
        "input_count": float(len(items)),
        "output_count": float(len(selected)),
        "removed": float(len(items) - len(selected)),
    }


_AGGREGATES: dict[str, tuple[str, Callable[[list[Value]], Value]]] = {
    "sum": ("sums", lambda numbers: sum_numbers(numbers, sum)),
    "avg": ("averages", lambda numbers: sum_numbers(numbers, sum) / len(numbers) if numbers else 0.0),
    "min": ("minimums", lambda numbers: min(numbers, default=None)),
    "max": ("maximums", lambda numbers: max(numbers, default=None)),
}


def run_group_by(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Group elements by the text of the `key` expression, `field` or `key_field`, and aggregate each group."""
    items, data = array_of(step, inputs), _data(step)
    field = data.get("field") or data.get("key_field")
    if not (field or data.get("key")):
        raise StepFailed("group_by needs a field or a key", code="invalid_data", retryable=False)
    keys = _keys(step, field, state, services, items)
    groups = grouped_by(keys, items)
    aggregate, value_field = data.get("aggregate") or "count", data.get("value_field") or ""
    if aggregate != "count" and (problem := absent_field_problem(items, [value_field])):
        raise StepFailed(f"group_by.value_field: {problem}", code="expression", retryable=False)
    result: dict[str, Value] = {
        "groups": groups,
        "group_count": float(len(groups)),
        "input_count": float(len(items)),
        "field": field or "",
        "aggregate": aggregate,
    }
    if aggregate == "count":
        result["counts"] = {name: float(len(group)) for name, group in groups.items()}
    elif aggregate == "values":
        result["values"] = grouped_by(keys, _fields(step, items, value_field))
    elif aggregate in _AGGREGATES:
        # The column is read in input order. Reading it group by group would miss the CPU's cache for each element.
        numbers = _fields(step, items, value_field)
        if not set(map(type, numbers)) <= {float, int}:
            for item in items:
                _check_number(step, item, value_field)
        name_of, function = _AGGREGATES[aggregate]
        result[name_of] = {name: function(group) for name, group in grouped_by(keys, numbers).items()}
    else:
        raise StepFailed(f"unknown aggregate function: {aggregate}", code="invalid_data", retryable=False)
    return result


def _check_number(step: Step, item: Value, field: str) -> None:
    value = _field_of(step, item, field)
    if type(value) not in (float, int):
        raise StepFailed(
            f"{step.type} needs a number in field {field!r}, which is {kind_name(value)} in "
            f"`{preview_value(item)}`{conversion_hint(value)}",
            code="wrong_type",
            retryable=False,
        )


def run_flat_map(step: Step, inputs: Sequence[Value], state: RunState, services: Services) -> Value:
    """Concatenate the arrays that an expression or a field yields for each element."""
    items, data = array_of(step, inputs), _data(step)
    if data.get("expression"):
        elements = ElementEvaluator(step, "expression", data["expression"], state, services, items)
        parts = list(elements.values())
    elif data.get("field"):
        parts = _column(step, items, data["field"], "expression")
    else:
        parts = list(items)
    flattened = [inner for part in parts for inner in (part if isinstance(part, list) else [part])]
    return {
        "flattened": flattened,
        "input_count": float(len(items)),
        "output_count": float(len(flattened)),
        "field": data.get("field") or "",
    }
