"""Restores the arguments of a compensation that the policy `undo` of a code workflow names.

The compensation's step receives the stored call of its write. The values are restored with the write's annotations and
defaults, so they are those that the write used. The function runs the same code before the write, to refuse a mismatch.
"""

from __future__ import annotations

import contextlib
import inspect
from collections.abc import Mapping
from functools import cache
from typing import Any, Final, Union

from thaiyyal import step_types
from thaiyyal.contract.conversion import ConversionError, dump, hints_of, is_same, load
from thaiyyal.contract.conversion.shapes import JSON_SCALARS, shape_of
from thaiyyal.contract.lazy_names import signature_of
from thaiyyal.step_types import UserStepType

# The engine accepts undeclared fields that start with an underscore, and no parameter has a dot in its name.
CALL: Final = "_undo.call"
"""The field of a compensation that holds the `step` and the `arguments` of its write, and its own `literal` fields."""
DEFAULTS: Final = "_undo.defaults"
"""The argument of a write that holds the defaults which its compensation receives, as they were at the call."""
RESULT: Final = "result"
_NOT_VALUES: Final = ("ctx", "connection")


def with_defaults(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored arguments of a write, including its stored defaults."""
    given = dict(arguments)
    return {**(given.pop(DEFAULTS, None) or {}), **given}


def compensation_arguments(undo: UserStepType, data: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments of a compensation. A value that does not fit its annotation must not prevent it."""
    write = step_types.registered().get(data[CALL]["step"])
    arguments = data[CALL]["arguments"] | {name: data[name] for name in data[CALL]["literal"]}
    found = used_values(write, undo, arguments)
    if RESULT in parameters_of(undo):
        found[RESULT] = data[
            RESULT
        ]  # It is None if the write is in doubt, and an operator can supply anything.
        with contextlib.suppress(ConversionError):
            found[RESULT] = load(data[RESULT], annotation_of(write, "return"))
    for name, value in found.items():
        with contextlib.suppress(ConversionError):
            found[name] = as_annotated(value, write, undo, name)
    return found | ({"connection": None} if "connection" in data else {})


def used_values(
    write: UserStepType | None, undo: UserStepType, arguments: Mapping[str, Any]
) -> dict[str, Any]:
    """Return those values of a write that its compensation takes. `write` is None unless it is the user's own step."""
    found, own = {}, parameters_of(undo)
    for name, parameter in parameters_of(write).items():
        is_sentinel = type(parameter.default) is object  # It stands for an argument that was not passed.
        if parameter.default is not parameter.empty and (not is_sentinel or name in required_by(undo)):
            found[name] = parameter.default
    for name, data in with_defaults(arguments).items():
        if write is None or write.takes_fields or name in parameters_of(write):
            found[name] = data
            with contextlib.suppress(ConversionError):  # A migration can change the annotation.
                found[name] = load(data, annotation_of(write, name))
    return {
        name: value
        for name, value in found.items()
        if name not in _NOT_VALUES and (name != RESULT if name in own else undo.takes_fields)
    }


def as_annotated(value: Any, write: UserStepType | None, undo: UserStepType, name: str) -> Any:
    """Return a value of the write for the compensation's parameter, or raise `ConversionError` if it would change.

    Only plain data for which the write has no annotation is converted, for example to a dataclass.
    """
    source, hint = (
        shape_of(annotation_of(write, "return" if name == RESULT else name)),
        annotation_of(undo, name),
    )
    target = shape_of(hint)
    members = [each.hint for each in (target.parts if target.kind is Union else [target])]
    if target.kind is Any or target.hint == source.hint or type(value) in members:
        return value
    if not target.is_known:  # such as a client, which is never stored
        with contextlib.suppress(TypeError):
            if not isinstance(value, target.kind):
                raise ConversionError(name, f"expected `{target.name}`, got `{type(value).__name__}`")
        return value
    restored = load(dump(value, hint, name), hint, name)
    is_plain = source.kind is Any and type(value) in (*JSON_SCALARS, list, dict)
    if is_plain or is_same(value, restored) or value == restored:
        return restored
    raise ConversionError(name, f"a {type(value).__name__} would be changed to fit `{target.name}`")


@cache
def parameters_of(step: UserStepType | None) -> dict[str, inspect.Parameter]:
    """Return the parameters of a step that a call can name."""
    parameters = signature_of(step.function).parameters.values() if step else ()
    return {
        each.name: each
        for each in parameters
        if each.name != "ctx" and each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)
    }


def required_by(undo: UserStepType) -> list[str]:
    """Return the parameters of a compensation for which its write must have a value."""
    return [
        name for name, each in parameters_of(undo).items() if each.default is each.empty and name != RESULT
    ]


def annotation_of(step: UserStepType | None, name: str) -> Any:
    """Return the annotation that applies to an argument of a step, which may be that of its `**` parameter."""
    if step is None:
        return Any
    if name != "return" and name not in parameters_of(step):
        name = list(signature_of(step.function).parameters)[-1] if step.takes_fields else ""
    return hints_of(step.function).get(name, Any)
