"""The question of a Python function, or of a package's step: what it would be called with."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from workflow.packages.data import for_function
from workflow.steps.base import Parameters
from workflow.values import Value, from_json


def arguments(
    takes: Parameters | None, inputs: Sequence[Value], data: Mapping[str, Value], *, is_of_task: bool
) -> dict[str, Value]:
    """`input`, `others` (the inputs behind the first) and `args`: only what the function can see, with its defaults.

    One that takes `ctx` can see everything. So can, for all that is known, one whose code is not here: `takes` None.
    `is_of_task`: `data` are the `args` of a `task`, among which nothing is for people and editors.
    """
    if takes is None:
        args = dict(data) if is_of_task else for_function({}, data)
    else:
        known = takes.schema.get("properties", {})
        args = {
            name: from_json(each["default"])
            for name, each in known.items()
            if isinstance(each, dict) and "default" in each
        }
        if takes.others:
            args |= data if is_of_task else for_function(takes.schema, data)
        args |= {name: data[name] for name in (*takes.fields, takes.input_field) if name in data}
        inputs = _taken(takes, inputs, args)
    asked: dict[str, Value] = {"input": inputs[0]} if inputs else {}
    if len(inputs) > 1:
        asked["others"] = list(inputs[1:])
    asked["args"] = args
    return asked


def _taken(takes: Parameters, inputs: Sequence[Value], args: dict[str, Value]) -> Sequence[Value]:
    """Where no edge leads, the field that stands in for one is the input. It is taken out of `args`."""
    if takes.input_field in args and not (inputs and takes.others):
        value = args.pop(takes.input_field)
        if not inputs:
            inputs = value if takes.input_field == "inputs" and isinstance(value, list) else [value]
    return inputs if takes.inputs == "all" else inputs[:1] if takes.inputs == "first" else ()
