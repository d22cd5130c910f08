"""The question of a Python function, or of a package's step: what it would be called with."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from node.language.packages.step_data import without_editor_fields
from node.language.steps.base import StepParameters
from node.language.values import Value, from_json


def call_arguments(
    parameters: StepParameters | None, inputs: Sequence[Value], data: Mapping[str, Value], *, is_of_task: bool
) -> dict[str, Value]:
    """`input`, `others` (the inputs behind the first) and `args`: only what the function can see, with its defaults.

    One that takes `ctx` can see everything. So can, for all that is known, one whose code is not here: `takes` None.
    `is_of_task`: `data` are the `args` of a `task`, among which nothing is for people and editors.
    """
    if parameters is None:
        args = dict(data) if is_of_task else without_editor_fields({}, data)
    else:
        known = parameters.schema.get("properties", {})
        args = {
            name: from_json(each["default"])
            for name, each in known.items()
            if isinstance(each, dict) and "default" in each
        }
        if parameters.others:
            args |= data if is_of_task else without_editor_fields(parameters.schema, data)
        args |= {name: data[name] for name in (*parameters.fields, parameters.input_field) if name in data}
        inputs = _visible_inputs(parameters, inputs, args)
    request: dict[str, Value] = {"input": inputs[0]} if inputs else {}
    if len(inputs) > 1:
        request["others"] = list(inputs[1:])
    request["args"] = args
    return request


def _visible_inputs(
    parameters: StepParameters, inputs: Sequence[Value], args: dict[str, Value]
) -> Sequence[Value]:
    """Where no edge leads, the field that stands in for one is the input. It is taken out of `args`."""
    if parameters.input_field in args and not (inputs and parameters.others):
        value = args.pop(parameters.input_field)
        if not inputs:
            inputs = value if parameters.input_field == "inputs" and isinstance(value, list) else [value]
    return inputs if parameters.inputs == "all" else inputs[:1] if parameters.inputs == "first" else ()
