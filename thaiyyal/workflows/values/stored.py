"""Converts the values that enter and leave a workflow function, and checks that the engine can store them.

A function of version 1 sends plain data, and accepts a string, a number or a boolean in place of another.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from functools import cache
from itertools import chain
from typing import Any, Final

from thaiyyal.contract.conversion import ConversionError, dump, hints_of, is_same, load, to_data
from thaiyyal.contract.conversion.comparison import fields_of
from thaiyyal.contract.conversion.shapes import is_model
from thaiyyal.contract.defaults import with_fresh_defaults
from thaiyyal.contract.invocation import hint_of
from thaiyyal.contract.lazy_names import signature_of
from thaiyyal.contract.serialization import NotPlain, pack, unpack
from thaiyyal.step_types import StepFailed
from thaiyyal.workflows.guards import unguarded

bytes_max: Final = 62 * 1024 * 1024
"""The maximum size of the arguments of one call, or of the result of a workflow function."""
_SMALL: Final = 1000
_DEPTH_MAX: Final = 240  # The engine allows 250 levels, and a turn adds a few.


def stored_copy(value: Any, what: str, limit: int = 0) -> Any:
    """Return the value as the engine stores it, or raise `StepFailed`. `limit` replaces `bytes_max`."""
    if type(value) is dict and len(value) < _SMALL and _are_simple(value):
        return dict(value)
    try:
        packed = pack(value)
        if len(packed) > (limit := limit or bytes_max):
            raise NotPlain(f"it has {len(packed)} bytes (limit: {limit}); pass it on in parts")
        packed.partition(b"\0")[0].decode()
        copy = unpack(packed)
        if packed.count(b"[") + packed.count(b"{") > _DEPTH_MAX and _is_too_deep(copy):
            raise NotPlain(f"it is nested more than {_DEPTH_MAX} levels deep")
        return copy
    except (NotPlain, UnicodeError) as error:
        reason = "text that is not valid Unicode" if isinstance(error, UnicodeError) else error
        raise _not_storable(what, reason) from None


def _are_simple(fields: dict[Any, Any]) -> bool:
    """Return whether all names and values are short scalars, which are stored unchanged."""
    for name, value in fields.items():
        kind = type(value)
        if not (type(name) is str and len(name) < _SMALL and name.isascii()) or not (
            len(value) < _SMALL and value.isascii()
            if kind is str
            else value.bit_length() < 64
            if kind is int
            else kind is bool or value is None
        ):
            return False
    return True


def _not_storable(what: str, reason: object) -> StepFailed:
    return StepFailed(f"{what} cannot be stored: {reason}", code="not_storable", retryable=False)


def dump_arguments(
    function: Callable[..., Any],
    arguments: Mapping[str, Any],
    target: str,
    complete: Callable[[Any, Any, str, str], Any],
) -> dict[str, Any]:
    """Return the exact form of the arguments of a step or a workflow function, or raise `StepFailed`.

    `complete` is `GeneratedValues.complete`.
    """
    hints = hints_of(function)
    for name, each in arguments.items():
        if type(each) is not hints.get(name) or type(each) not in (str, int, bool) or name == "return":
            break
    else:  # the usual case, which needs no conversion
        return dict(arguments)
    try:
        with unguarded():
            return {
                name: complete(dump(each, hint := hint_of(function, name), name), hint, name, target)
                for name, each in arguments.items()
            }
    except ConversionError as error:
        raise _not_storable(f"an argument of {target}", error) from None


def refuse_masked(arguments: Mapping[str, Any], stored: Mapping[str, Any], target: str) -> None:
    """Raise `StepFailed` if the plain form of the arguments has asterisks in place of a Pydantic secret."""
    try:
        if any(type(each) not in (str, int, float) for each in arguments.values()) and b"*" * 10 in pack(
            stored
        ):
            to_data(arguments)
    except ConversionError as error:
        raise _not_storable(f"an argument of {target}", error) from None


def refuse_changing_records(value: Any, path: str, target: str) -> None:
    """Raise `StepFailed` if a child that is named by its ID would restore a record of its plain inputs differently."""
    if fields_of(value) is None:
        parts = (
            value.items()
            if isinstance(value, Mapping)
            else enumerate(value)
            if isinstance(value, list | tuple)
            else ()
        )
        for key, each in parts:
            refuse_changing_records(each, f"{path}.{key}", target)
        return
    with unguarded(), contextlib.suppress(ConversionError):  # The child would refuse such data itself.
        restored = load(plain := unpack(pack(value)), type(value))
        if not is_same(unpack(pack(restored)), plain) or (
            is_model(type(value)) and fields_of(restored) != fields_of(value)
        ):
            advice = "it would be restored with other values; name the child by its function, or pass a dict"
            raise _not_storable(f"an input of {target}", ConversionError(path, advice))


def stored_result(function: Callable[..., Any], value: Any, exact_result: str) -> Any:
    """Return the result of a workflow function as the engine stores it, or raise `StepFailed`.

    `exact_result` is `required` for a parent function, and "" for a caller that gets plain data. A test passes
    `preferred`, which gives plain data if the value has no exact form.
    """
    what = "the result of the function"
    try:
        with unguarded():
            data = dump(value, hints_of(function)["return"], is_result=True) if exact_result else value
    except ConversionError as error:
        if exact_result == "required":
            raise _not_storable(what, error) from None
        data = value
    return stored_copy(data, what)


def load_value(data: Any, hint: Any, name: str, *, is_checked: bool, version: int = 2) -> Any:
    """Restore a value, or raise `ConversionError`. Unless it `is_checked`, plain data need not have its type."""
    try:
        return load(data, hint, name, strict=is_checked or ("types" if version > 1 else "standard types"))
    except ConversionError:
        if is_checked:
            raise
        return data if data is None else load(data, hint, name, strict=False)


def load_inputs(
    function: Callable[..., Any],
    inputs: Mapping[str, Any],
    *,
    is_checked: bool,
    load: Callable[..., Any] = load_value,
) -> dict[str, Any]:
    """Return a copy of the inputs that a workflow function declares, with their annotated types."""
    names = _input_names(function)
    try:
        given = {
            name: load(each, hint_of(function, name), name, is_checked=is_checked)
            for name, each in inputs.items()
            if names is None or name in names
        }
    except ConversionError as error:
        raise StepFailed(str(error), code="invalid_data", retryable=False) from None
    return with_fresh_defaults(function, given)


@cache
def _input_names(function: Callable[..., Any]) -> frozenset[str] | None:
    _, *parameters = signature_of(function).parameters.values()
    takes_all = any(each.kind is each.VAR_KEYWORD for each in parameters)
    return None if takes_all else frozenset(each.name for each in parameters)


def _is_too_deep(value: Any) -> bool:
    level = [value]
    for _ in range(_DEPTH_MAX):
        members = (
            each.values() if type(each) is dict else each for each in level if type(each) in (dict, list)
        )
        level = list(chain.from_iterable(members))
    return bool(level)
