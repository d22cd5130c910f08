"""Calls the functions of a step package. Package hosts and the test helpers share this code.

Plain values are converted to the annotated type of each parameter, such as an enum, a dataclass or a date.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import inspect
import types
import typing
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import cache, partial
from pathlib import PurePath
from typing import Any, Final
from uuid import UUID

from thaiyyal.contract.connections import Connection
from thaiyyal.contract.introspection import annotation_namespace, connection_fields
from thaiyyal.contract.triggers import Event, Progress, Trigger, position_bytes_max
from thaiyyal.contract.type_hints import AnnotationReader, depth_max
from thaiyyal.step_types import StepContext, StepFailed, UserStepType

Converter = Callable[[Any], Any]

partitions_max: Final = 1024
"""The most partitions that one trigger may have."""
partition_chars_max: Final = 256


def call_step(
    declared: UserStepType,
    inputs: list[Any],
    data: dict[str, Any],
    connection: Connection | None,
    ctx: StepContext | None,
) -> Any:
    """Convert a step's arguments to their annotated types, and call it through `UserStepType.call`."""
    if converters := _converters_of(declared.function):
        data = _convert_fields(converters, data)
        first = declared.input_field
        if inputs and first in converters:
            given = _convert_fields(
                converters, {first: inputs if declared.takes_input == "all" else inputs[0]}
            )[first]
            inputs = given if declared.takes_input == "all" else [given, *inputs[1:]]
    if connection is not None or "connection" in data:
        data = {**data, "connection": connection}
    return declared.call(inputs, data, ctx)


def call_trigger(
    function: Callable[..., Any], fields: Mapping[str, Any], **given: Any
) -> AsyncGenerator[Any, None]:
    """Call a trigger with its fields, and with those values in `given` that it has parameters for.

    `given` holds `connection` and the other parameters that are not fields.
    """
    accepted = inspect.signature(function).parameters
    named = _convert_fields(_converters_of(function), fields) | {
        name: each for name, each in given.items() if name in accepted
    }
    return function(**named)  # type: ignore[no-any-return]


async def list_partitions(
    declared: Trigger, fields: Mapping[str, Any], connection: Connection | None
) -> list[str]:
    """Return the partition names of a trigger, or `[""]` if it is not partitioned."""
    if declared.partitions is None:
        return [""]
    parameters = inspect.signature(declared.function).parameters
    named = {name: each.default for name, each in parameters.items() if each.default is not each.empty}
    named |= _convert_fields(_converters_of(declared.function), fields) | {"connection": connection}
    accepted = inspect.signature(declared.partitions).parameters
    found = await declared.partitions(**{name: each for name, each in named.items() if name in accepted})
    names = list(dict.fromkeys(map(str, found)))
    if len(names) > partitions_max or any(len(name) > partition_chars_max for name in names):
        raise _trigger_error(
            f"a trigger can have at most {partitions_max} partitions, "
            f"with names of at most {partition_chars_max} characters"
        )
    return names


def validate_yielded(yielded: object, *, has_positions: bool) -> Event | Progress:
    """Return the item that a trigger yielded, or raise `StepFailed` if it is invalid."""
    if not isinstance(yielded, Event | Progress):
        raise _trigger_error(f"the trigger yielded a {type(yielded).__name__}; it must yield Event(…)")
    if yielded.position is None and has_positions and isinstance(yielded, Event):
        raise _trigger_error("the trigger takes a position, so each of its events needs one")
    if yielded.position is not None and not has_positions:
        raise _trigger_error("the trigger yields a position, so it needs the parameter `position`")
    for name, text in (("position", yielded.position), ("id", getattr(yielded, "id", None))):
        if text is not None and (not isinstance(text, str) or len(text.encode()) > position_bytes_max):
            raise _trigger_error(
                f"the {name} of an event must be a string of at most {position_bytes_max} bytes"
            )
    return yielded


def make_connection(kind: type[Connection], fields: Mapping[str, Any]) -> Connection:
    """Create a connection from its field values, or raise `StepFailed`."""
    converters = {
        name: convert
        for name, hint, owner in connection_fields(kind)
        if (convert := _converter_for(hint, owner, 0))
    }
    return kind(**_convert_fields(converters, fields))


def _trigger_error(text: str) -> StepFailed:
    return StepFailed(text, code="trigger_invalid", retryable=False)


def _convert_fields(converters: Mapping[str, Converter], fields: Mapping[str, Any]) -> dict[str, Any]:
    converted = dict(fields)
    for name, convert in converters.items():
        try:
            if converted.get(name) is not None:
                converted[name] = convert(converted[name])
        except (TypeError, ValueError, ArithmeticError, AttributeError, StepFailed) as error:
            raise StepFailed(
                f"{name}: {error}", code="invalid_data", retryable=False, no_effect=True
            ) from None
    return converted


def convert_inputs(function: Callable[..., Any], inputs: Mapping[str, Any]) -> dict[str, Any]:
    """Return a copy of the inputs that a workflow function declares, with their annotated types."""
    names, converters = _inputs_of(function)
    given = {name: value for name, value in inputs.items() if names is None or name in names}
    return _convert_fields(converters, copy.deepcopy(given))


@cache
def _inputs_of(function: Callable[..., Any]) -> tuple[frozenset[str] | None, dict[str, Converter]]:
    _, *parameters = inspect.signature(function).parameters.values()
    takes_all = any(each.kind is each.VAR_KEYWORD for each in parameters)
    return None if takes_all else frozenset(each.name for each in parameters), _converters_of(
        function, _EXACT
    )


@cache
def converter_of_result(function: Callable[..., Any]) -> Converter | None:
    """Return the converter to a function's return type, or None if none is needed."""
    return _converter_for(inspect.signature(function).return_annotation, function, 0, _EXACT)


@cache
def converter_of_type(hint: Any) -> Converter | None:
    """Return the converter to a type, or None if none is needed."""
    return _converter_for(hint, hint, 0, _EXACT)


def _to_int(value: Any) -> Any:
    if type(value) is float and not value.is_integer():
        raise ValueError("must be a whole number")
    return int(value) if type(value) is float else value


_Numbers = tuple[tuple[type, Converter], ...]
_EXACT: Final[_Numbers] = (
    (int, _to_int),
    (float, lambda value: float(value) if type(value) is int else value),
)
"""The converters of numbers in a workflow function. A step gets every whole number as an `int`."""


@cache
def _converters_of(function: Callable[..., Any], numbers: _Numbers = ()) -> dict[str, Converter]:
    parameters = inspect.signature(function).parameters.items()
    return {
        name: convert
        for name, each in parameters
        if (convert := _converter_for(each.annotation, function, 0, numbers))
    }


def _converter_for(hint: Any, owner: Any, depth: int, numbers: _Numbers = ()) -> Converter | None:
    """Return a function that converts a plain value to this type, or None if none is needed or known."""
    try:
        hint = AnnotationReader(annotation_namespace(owner)).evaluated(hint)
    except Exception:
        return None
    kind, arguments = typing.get_origin(hint) or hint, typing.get_args(hint)
    if kind in (typing.Annotated, typing.Required, typing.NotRequired):
        return _converter_for(arguments[0], owner, depth, numbers)
    if kind in (typing.Union, types.UnionType):
        others = [each for each in arguments if each is not type(None)]
        if len(others) > 1:
            return _union_converter(others, owner, depth, numbers) if numbers else None
        convert = _converter_for(others[0], owner, depth, numbers)
        return None if convert is None else lambda value: None if value is None else convert(value)
    if not isinstance(kind, type) or depth > depth_max:
        return None
    if hasattr(kind, "__pydantic_validator__") and hasattr(kind, "model_validate"):
        return partial(_to_model, kind)
    if dataclasses.is_dataclass(kind) or typing.is_typeddict(kind):
        return _record_converter(kind, depth, numbers)
    if numbers and issubclass(kind, tuple) and (names := getattr(kind, "_fields", None)):
        record = _record_converter(kind, depth, numbers)
        return lambda value: record(dict(zip(names, value, strict=True))) if record else kind(*value)
    if kind in (list, Sequence, set, frozenset, tuple, dict, Mapping):
        converters = [
            _converter_for(each, owner, depth + 1, numbers) for each in arguments if each is not ...
        ]
        return _collection_converter(kind, arguments, converters, is_exact=bool(numbers))
    if kind in (datetime, date):
        return _to_datetime if kind is datetime else _to_date
    if kind is Decimal:
        return lambda value: Decimal(str(value))
    return kind if issubclass(kind, Enum | UUID | PurePath) else dict(numbers).get(kind)


def _to_model(kind: Any, value: Any) -> Any:
    try:
        return kind.model_validate(value, strict=False)
    except ValueError as error:  # Pydantic's own message would quote the values.
        found: list[Any] = getattr(error, "errors", list)()
        raise ValueError(
            "; ".join(f"{'.'.join(map(str, each['loc']))}: {each['msg']}" for each in found)
        ) from None


def _record_converter(kind: type, depth: int, numbers: _Numbers) -> Converter | None:
    is_class = dataclasses.is_dataclass(kind)
    hints = {each.name: each.type for each in dataclasses.fields(kind)} if is_class else kind.__annotations__
    converters = {
        name: convert
        for name, hint in hints.items()
        if (convert := _converter_for(hint, kind, depth + 1, numbers))
    }
    derived = [each.name for each in dataclasses.fields(kind) if not each.init] if is_class else []

    def to_record(value: Any) -> Any:
        if not isinstance(value, Mapping):
            raise TypeError(f"must be an object with the fields of {kind.__name__}")
        fields = _convert_fields(converters, value)
        later = {name: fields.pop(name) for name in derived if name in fields}
        record = kind(**fields)
        for name, each in later.items():
            object.__setattr__(record, name, each)
        return record

    return to_record if converters or is_class else None


def _union_converter(members: list[Any], owner: Any, depth: int, numbers: _Numbers) -> Converter | None:
    """Return a converter to the one dataclass or model of a union that an object fits. Other values are unchanged."""
    kinds = [each for each in members if dataclasses.is_dataclass(each) or hasattr(each, "model_validate")]
    converters = [convert for each in kinds if (convert := _converter_for(each, owner, depth, numbers))]
    has_mapping = any(
        (typing.get_origin(each) or each) in (dict, Mapping, Any) or typing.is_typeddict(each)
        for each in members
    )

    def to_member(value: Any) -> Any:
        if type(value) is not dict:
            return value
        found = []
        for convert in converters:
            with contextlib.suppress(TypeError, ValueError, StepFailed):
                found.append(convert(value))
        if len(found) != 1:
            names = " | ".join(each.__name__ for each in kinds)
            raise ValueError(f"its fields must fit exactly one class of {names}, but fit {len(found)}")
        return found[0]

    return to_member if converters and not has_mapping else None


def _collection_converter(
    kind: type, arguments: tuple[Any, ...], converters: list[Converter | None], *, is_exact: bool
) -> Converter | None:
    if kind in (dict, Mapping):
        convert = converters[-1] if converters else None
        if is_exact and arguments[:1] == (int,):  # Keys are stored as strings.
            return lambda value: {int(key): convert(each) if convert else each for key, each in value.items()}
        return None if convert is None else lambda value: {key: convert(each) for key, each in value.items()}
    if is_exact and len(converters) > 1:
        return lambda value: tuple(
            to(each) if to else each for to, each in zip(converters, value, strict=True)
        )
    item = converters[0] if len(converters) == 1 else None
    container = kind if kind in (set, frozenset, tuple) else None
    return container if item is None else lambda value: (container or list)(map(item, value))


def _to_datetime(value: Any) -> datetime:
    return value if isinstance(value, datetime) else datetime.fromisoformat(value)


def _to_date(value: Any) -> date:
    return value.date() if isinstance(value, datetime) else date.fromisoformat(value)
