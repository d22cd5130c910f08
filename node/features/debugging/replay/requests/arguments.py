"""Builds the request of a Python or package step: the arguments that it would be called with."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from node.language.packages.step_data import without_editor_fields
from node.language.steps.base import StepParameters
from node.language.values import Value, from_json


def call_arguments(
    parameters: StepParameters | None, inputs: Sequence[Value], data: Mapping[str, Value], *, is_of_task: bool
) -> dict[str, Value]:
    """Return the `input`, `others` (further inputs) and `args` that the function can see, including defaults.

    A function that takes `ctx` sees everything. The same is assumed if its code is missing (`parameters` is None).
    `is_of_task` means that `data` is the `args` of a `task` step, which has no display-only fields.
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
    """Return the inputs that the function receives. Without an edge, its input field is moved out of `args`
    instead.
    """
    if parameters.input_field in args and not (inputs and parameters.others):
        value = args.pop(parameters.input_field)
        if not inputs:
            inputs = value if parameters.input_field == "inputs" and isinstance(value, list) else [value]
    return inputs if parameters.inputs == "all" else inputs[:1] if parameters.inputs == "first" else ()
