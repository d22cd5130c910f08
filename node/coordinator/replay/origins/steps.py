"""How each built-in step of level 2 makes its result, field by field, of what it gets. Pure.

A rule gives the trace of the whole result. What it says is held against the recorded value by whoever uses it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from typing import Any, Final, NamedTuple

from workflow.level2.control import caught_error
from workflow.level2.evaluate import ARRAY_KEYS
from workflow.level2.noting import NOTED_CALLS_MAX, NotingScope
from workflow.level2.scope import ExpressionError
from workflow.level2.traced_functions import flattened, picked
from workflow.level2.traces import Key, Trace, assembled, elements, has, keys_of
from workflow.level2.types import LEVEL2
from workflow.steps.base import RunState, Services, Step, StepFailed
from workflow.values import Value

ROUND: Final = "\0round"
"""With a number, the result of that round of the step's loop; as the next, no expression can name it."""
SHARED: Final = "\0shared"
"""With `counter` or `accumulator`, what that was before the step."""
_LEVELS_MAX: Final = 100


class Making(NamedTuple):
    """One step as it ran. `inputs`: what its edges brought; `before`: the counter or accumulator, if it was set."""

    step: Step
    scope: NotingScope
    inputs: list[Trace]
    result: Value
    execution: str
    before: Trace | None = None

    @property
    def data(self) -> Mapping[str, Any]:
        return self.step.data or {}

    @property
    def input(self) -> Trace:
        return self.inputs[0] if self.inputs else Trace(None)

    def field(self, name: str) -> Trace:
        """Of its data, filled in."""
        return self.scope.filled(self.data.get(name))

    def settings(self) -> list[Trace]:
        """All fields of its data; for types none of which is an expression."""
        return [self.field(name) for name in self.data if name != "label"]

    def of_element(self, text: str, array: Trace, index: int, **more: Trace) -> Trace:
        """An expression as a step over an array evaluates it."""
        item, number = array.part(index), Trace(float(index), "index")
        return self.scope.noted(text, input=item, item=item, index=number, items=array, **more)

    def giving(self, text: str, reads: list[Trace], **fields: Trace) -> Trace:
        """Its result, an object: these fields are what their traces say, the others are computed of `reads`."""
        result = self.result

        def part(key: Key) -> Trace:
            return fields.get(str(key)) or Trace(result[key], text, reads)

        return Trace(result, text, parts=part)


class TooMuch(Exception):
    """More elements than are followed one by one."""


def trace_of(making: Making) -> Trace | None:
    """None: there is no rule for this type, or it does not lead anywhere here; all that the step got counts."""
    rule = _RULES.get(making.step.type)
    try:
        return None if rule is None else rule(making)
    except (TooMuch, ExpressionError, StepFailed, LookupError, TypeError, ValueError):
        return None  # masks stand in for values, or what is computed anew differs


def items_of(making: Making) -> Trace:
    """Of a `for_each`."""
    return _array(making.field("items") if "items" in making.data else making.input)


def _array(given: Trace) -> Trace:
    if type(given.value) is not dict:
        return given
    key = next((key for key in ARRAY_KEYS if isinstance(given.value.get(key), list)), None)
    return given if key is None else given.part(key)


def _each(array: Trace) -> list[Trace]:
    if len(array.value) > NOTED_CALLS_MAX:
        raise TooMuch
    return elements(array)


def _lazily(value: Value, text: str, part: Callable[[int], Trace], whole: Trace) -> Trace:
    """An array whose elements are looked at only when somebody asks."""
    return (
        Trace(value, text, parts=cache(lambda key: part(int(key)))) if value else Trace(value, text, [whole])
    )


# --- values, and steps that pass one on -------------------------------------------------------------------


def _is_field(name: str) -> Callable[[Making], Trace]:
    return lambda making: making.field(name)


def _wraps(making: Making) -> Trace:
    """`value` is its input."""
    return making.giving("", making.settings(), value=making.input)


def _condition(making: Making) -> Trace:
    text = making.data["condition"]
    return making.giving(text, [making.scope.noted(text)], value=making.input, condition=Trace(text))


def _switch(making: Making) -> Trace:
    cases = making.data["cases"][: int(making.result["case_index"]) + 1]
    texts = [case["when"] for case in cases if not case.get("is_default")]
    return making.giving("; ".join(texts), list(map(making.scope.noted, texts)), value=making.input)


def _try_catch(making: Making) -> Trace:
    given = making.input
    if caught_error(given.value) is None:
        return _wraps(making)
    error = given.part("error")
    fallback = making.field("fallback_value")
    value = fallback.chosen(f"fallback_value {fallback.text}".strip(), [error])
    return making.giving("", [error], value=value, error=error, error_message=error.part("message"))


def _timeout(making: Making) -> Trace:
    return making.giving("", [making.input]) if making.result["timed_out"] else _wraps(making)


def _extract(making: Making) -> Trace:
    if making.data.get("field") is None:
        return Trace(making.result, parts=making.input.part)
    name = making.field("field")
    return making.giving("", [name], value=making.input.part(name.value).chosen(name.text, [name]))


def _join(making: Making) -> Trace:
    every = assembled(making.inputs, "")
    return making.giving(
        "",
        making.inputs[: None if len(making.inputs) > 1 else 0],
        value=making.input,
        values=every,
        results=every,
    )


def _split(making: Making) -> Trace:
    outputs = assembled(dict.fromkeys(making.result["outputs"], making.input), "")
    return making.giving("", making.settings(), value=making.input, outputs=outputs)


def _transform(making: Making) -> Trace | None:
    kind, given = making.field("transform_type").value, making.input
    if kind == "to_array":
        return assembled(making.inputs, kind)
    if kind == "values":
        return assembled([given.part(key) for key in sorted(given.value)], kind)
    if kind == "flatten":
        return assembled(flattened(_each(given), _LEVELS_MAX), kind)
    if kind == "to_object":
        items = _each(given)
        return assembled(
            {key.value: value for key, value in zip(items[::2], items[1::2], strict=False)}, kind
        )
    return None


# --- state ------------------------------------------------------------------------------------------------


def _variable(making: Making) -> Trace:
    result = making.result
    if result["operation"] == "set":
        return _wraps(making)
    return making.giving(
        "", making.settings(), value=Trace(result["value"], path=("variables", result["var_name"]))
    )


def _adding(making: Making) -> Trace:
    settings, result = making.settings(), making.result
    begins_anew = making.step.type == "counter" and (
        result["operation"] == "reset" or making.data.get("initial_value") is not None
    )
    before = [] if making.before is None or begins_anew else [making.before]
    added = making.inputs[:1] if making.step.type == "accumulator" and result["operation"] != "count" else []
    text = f"{making.step.type}: {result['operation']}"
    value = Trace(result["value"], text, [*before, *added, *settings])
    if result["operation"] == "array" and added:
        earlier = before[0] if before else making.field("initial_value")
        value = assembled([*elements(earlier), *added], text)
    elif before and result["operation"] == "get":
        value = before[0]
    return making.giving(text, settings, value=value)


def _context(making: Making) -> Trace:
    entries = elements(making.field("context_values"))
    defined = assembled({entry.value["name"]: entry.part("value") for entry in entries}, "")
    value = making.field("context_value")
    return making.giving(
        "", [making.field("context_name")], value=value, variables=defined, constants=defined
    )


# --- arrays -----------------------------------------------------------------------------------------------


def _by_element(
    making: Making, array: Trace, expression: str, *fields: str
) -> tuple[str, Callable[[int], Trace]]:
    """What a step computes of each element: by an expression of its data, or the first of `fields`, or nothing."""
    text = making.data.get(expression)
    if text:
        return text, lambda index: making.of_element(text, array, index)
    name = next((making.field(field).value for field in fields if making.data.get(field)), None)
    if name is None:
        return "", array.part

    def field_of(index: int) -> Trace:
        item = array.part(index)
        return item.part(name) if has(item.value, name) else Trace(None, f"no field {name}", [item])

    return f"field {name}", field_of


def _map(making: Making) -> Trace:
    array = _array(making.input)
    text, of = _by_element(making, array, "" if making.data.get("field") else "expression", "field")
    return making.giving(text, [array], results=_lazily(making.result["results"], text, of, array))


def _flat_map(making: Making) -> Trace:
    array = _array(making.input)
    text, of = _by_element(making, array, "expression", "field")
    parts = [of(index) for index in range(len(_each(array)))]
    return making.giving(text, [array], flattened=assembled(flattened(parts, 1), text))


def _reduce(making: Making) -> Trace:
    array, text = _array(making.input), making.data["expression"]
    start = making.field("initial_value") if "initial_value" in making.data else Trace(0.0)
    found = start
    for index in range(len(_each(array))):
        found = making.of_element(text, array, index, accumulator=found)
    return making.giving(
        text, [array], result=found, final_value=found, initial_value=making.field("initial_value")
    )


def _selecting(making: Making) -> Trace:
    """filter, partition and find."""
    array = _array(making.input)
    text, of = _by_element(making, array, "condition" if making.data.get("condition") else "expression")
    items, result = _each(array), making.result
    if "index" in result:
        index = int(result["index"])
        holds = of(index)
        return making.giving(text, [holds], found=items[index].chosen(text, [holds]), condition=Trace(text))
    holding = [of(index) for index in range(len(items))]
    passed, others = (
        assembled(
            [item for item, holds in zip(items, holding, strict=True) if holds.value is wanted], text, holding
        )
        for wanted in (True, False)
    )
    fields = {"filtered": passed, "passed": passed, "failed": others, "condition": Trace(text)}
    return making.giving(
        text, holding or [array], input_count=Trace(float(len(items)), text, [array]), **fields
    )


def _keyed(making: Making, function: str, *fields: str) -> tuple[str, Trace, Trace]:
    array = _array(making.input)
    text, of = _by_element(making, array, "key", *fields)
    items = _each(array)
    order = [Trace(making.result["order"])] if function == "sort" else []
    return text, array, picked(function, text, items, [of(index) for index in range(len(items))], *order)


def _sort(making: Making) -> Trace:
    text, array, found = _keyed(making, "sort", "field")
    return making.giving(text, [array], sorted=found)


def _unique(making: Making) -> Trace:
    text, array, found = _keyed(making, "unique", "field", "by_field")
    return making.giving(text, [array], unique=found)


def _group_by(making: Making) -> Trace:
    text, array, groups = _keyed(making, "groupBy", "field", "key_field")
    result, name = making.result, making.field("value_field").value
    what = f"{result['aggregate']} of {name or 'the elements'}"

    def of_group(key: str, group: Key) -> Trace:
        members = elements(groups.part(group))
        values = members if key == "counts" else [member.part(name) for member in members]
        return assembled(values, what) if key == "values" else Trace(result[key][group], what, values)

    aggregates = {
        key: assembled({group: of_group(key, group) for group in keys_of(result[key])}, what)
        for key in result
        if key != "groups" and type(result[key]) is dict
    }
    return making.giving(text, [array], groups=groups, **aggregates)


def _arranging(making: Making) -> Trace:
    """Steps that do not look into elements run once more, on traces in place of these."""
    step, result = making.step, making.result
    data = {name: making.field(name) for name in making.data if name != "label"}
    array = _array(making.input)
    items: Value = _each(array) if isinstance(array.value, list) else None
    fields = {name: trace.value for name, trace in data.items()}
    if step.type == "transpose":
        items = list(map(elements, items))
    if step.type == "zip":
        items = items if array is making.input else None
        given = elements(data.get("arrays") or Trace(None))
        fields["arrays"] = [_each(_array(each)) for each in given if each.value is not None]
    again: Value = LEVEL2[step.type].run(
        Step(step.id, step.type, fields), [items], RunState(making.execution), Services()
    )
    arrays = {
        key: assembled(value, "") for key, value in again.items() if isinstance(value, list) and key in result
    }
    return making.giving("", [array, *data.values()], **arrays)


def _compact(making: Making) -> Trace:
    """What is left out does not depend on its place: so each element is the next equal one."""
    array = _array(making.input)
    left = iter(_each(array))
    kept = [
        next((item for item in left if type(item.value) is type(value) and item.value == value), array)
        for value in making.result["compacted"]
    ]
    return making.giving("", [array], compacted=assembled(kept, ""))


# --- loops ------------------------------------------------------------------------------------------------


def _for_each(making: Making) -> Trace:
    results, items = making.result["results"], items_of(making)
    text = "the results of its rounds"
    rounds = _lazily(results, text, lambda index: Trace(results[index], path=(ROUND, index)), items)
    count = Trace(float(len(results)), "how many items it has", [items])
    failed = [
        rounds.part(index) for index, value in enumerate(results) if value is None and making.result["failed"]
    ]
    return making.giving("how its rounds have ended", failed or [items], results=rounds, input_count=count)


def _while_loop(making: Making) -> Trace:
    text, rounds = making.data["condition"], int(making.result["iterations"])
    final = Trace(making.result["final_value"], path=(ROUND, rounds - 1)) if rounds else making.input
    ended = making.scope.noted(text, input=final, item=final, index=Trace(float(rounds), "index"))
    return making.giving(text, [ended], final_value=final, condition=Trace(text))


_RULES: Final[Mapping[str, Callable[[Making], Trace | None]]] = {
    "expression": lambda making: making.scope.noted(making.data["expression"]),
    "set": _is_field("values"),
    "number": _is_field("value"),
    "text_input": _is_field("text"),
    "boolean_input": _is_field("boolean_value"),
    "date_input": _is_field("date_value"),
    "datetime_input": _is_field("datetime_value"),
    **dict.fromkeys(("log", "visualization", "renderer"), lambda making: making.input),
    **dict.fromkeys(
        ("delay", "retry", "rate_limiter", "throttle", "cache", "wait_signal", "approval"), _wraps
    ),
    "schema_validator": lambda making: making.giving("", [making.input], data=making.input),
    "condition": _condition,
    "switch": _switch,
    "try_catch": _try_catch,
    "timeout": _timeout,
    "extract": _extract,
    "join": _join,
    "parallel": _join,
    "split": _split,
    "transform": _transform,
    "variable": _variable,
    "counter": _adding,
    "accumulator": _adding,
    "context_variable": _context,
    "context_constant": _context,
    "map": _map,
    "flat_map": _flat_map,
    "reduce": _reduce,
    **dict.fromkeys(("filter", "partition", "find"), _selecting),
    "sort": _sort,
    "unique": _unique,
    "group_by": _group_by,
    **dict.fromkeys(("slice", "chunk", "reverse", "sample", "zip", "transpose"), _arranging),
    "compact": _compact,
    "range": lambda making: Trace(making.result, "", making.settings()),
    "for_each": _for_each,
    "while_loop": _while_loop,
}
OF_ALL_THEY_GET: Final = frozenset({"operation", "text_operation", "parse", "format", "fail"})
"""Types without a rule, as no part of what they give is a part of what they get."""
FROM_ELSEWHERE: Final = frozenset({"http", "analytics", "sub_workflow", "task"})
"""Those whose results are not made in the execution's language."""
RULED: Final = frozenset(_RULES)
