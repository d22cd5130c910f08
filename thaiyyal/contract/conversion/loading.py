"""Restores a value from stored or received data.

A shape is translated to a type that msgspec checks and converts. Where msgspec lacks a rule, that type has a `Hook`.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache, partial
from pathlib import Path, PurePath
from types import NoneType
from typing import Any, Final, Literal, NotRequired, TypedDict, Union, get_args
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from thaiyyal.contract.conversion.constraints import validated
from thaiyyal.contract.conversion.model_errors import describe_model_error
from thaiyyal.contract.conversion.shapes import (
    ARRAYS,
    JSON_SCALARS,
    MAPPINGS,
    TAG,
    UNSET,
    ConversionError,
    Shape,
    shape_of,
)
from thaiyyal.contract.lazy_names import signature_of
from thaiyyal.files import File
from thaiyyal.step_types import StepFailed

_SCALARS: Final = (
    float,
    Decimal,
    UUID,
    datetime,
    date,
    time,
    timedelta,
    type(Path()),
    type(PurePath()),
    bytearray,
)
TAGGED: Final[dict[str, Any]] = {
    kind.__name__: kind for kind in (*_SCALARS, *ARRAYS.values(), dict, frozendict, OrderedDict, Counter)
}
"""The types that a tag restores without an annotation."""
ERRORS: Final = (msgspec.ValidationError, TypeError, ValueError, ArithmeticError)
_USER_ERRORS: Final = (*ERRORS, AttributeError, LookupError, AssertionError, StepFailed)
_LOCATION: Final = re.compile(r" - at (?:`key` in )?`\$([^`]*)`")
_MSGSPEC_WORD: Final = re.compile(r"(?:Expected|Invalid|Object|Number) [a-z`U]")
Strictness = bool | Literal["types", "standard types"]
"""The value `types` checks types, but not the constraints and validators of `Annotated`.

`standard types` also leaves the data of Pydantic's own types, such as `HttpUrl`, as it is.
"""


def load(data: Any, hint: Any, name: str = "", *, strict: Strictness = True) -> Any:
    """Return a new value of the type `hint`, or raise `ConversionError`.

    Unless `strict` is set, strings, numbers and booleans are neither checked nor converted.
    """
    if type(data) is hint and hint in JSON_SCALARS:
        return data
    return load_shape(data, shape_of(hint), name, strict)


def needs_conversion(hint: Any) -> bool:
    """Return whether `load` without `strict` does more than copy plain data."""
    return msgspec_type(shape_of(hint), False) is not Any


def load_shape(data: Any, shape: Shape, name: str, strict: Strictness = True) -> Any:
    """Implement `load`."""
    try:
        return _convert(_untagged(data), msgspec_type(shape, strict))
    except RecursionError:
        raise ConversionError(name, "it is nested too deeply") from None
    except ERRORS as error:
        reason, *locations = _LOCATION.split(str(error))
        reason = reason[0].lower() + reason[1:] if _MSGSPEC_WORD.match(reason) else reason
        raise ConversionError(name + "".join(locations[-2::-2]), reason) from None


def _untagged(data: Any) -> Any:
    """Copy data, and restore the values that are tagged with a type of the standard library."""
    if type(data) is list:
        return [each if type(each) in JSON_SCALARS else _untagged(each) for each in data]
    if type(data) is not dict:
        return data
    data = {key: each if type(each) in JSON_SCALARS else _untagged(each) for key, each in data.items()}
    kind = TAGGED.get(str(data[TAG])) if TAG in data and "value" in data else None
    if kind is not None and kind in MAPPINGS:
        return kind(dict(data["value"]))
    return data if kind is None else _convert(data["value"], msgspec_type(shape_of(kind), True))


class Hook(type):
    """A type that msgspec passes to `convert`."""

    shape: Shape
    convert: Callable[[Any], Any]

    def __instancecheck__(cls, value: object) -> bool:
        return True  # msgspec checks the result of a hook.


def _convert(data: Any, kind: Any) -> Any:
    return data if kind is Any else msgspec.convert(data, kind, dec_hook=_call_hook)


def _call_hook(hook: Any, data: Any) -> Any:
    try:
        return hook.convert(data)
    except _USER_ERRORS as error:
        found: list[Any] = getattr(error, "errors", list)()
        if found:  # Pydantic's own message would quote the values.
            text = describe_model_error(found[0], hook.shape, data)
            raise ValueError(text[0].lower() + text[1:] if text[1].islower() else text) from None
        raise ValueError(str(error) or type(error).__name__) from None  # msgspec adds the location.


@cache
def msgspec_type(shape: Shape, strict: Strictness) -> Any:
    """Translate a shape. The result is `Any` if the data needs no conversion, or if its type is unknown."""
    kind = _unconstrained_type(shape, strict)
    if (shape.rules and strict is True) or (shape.is_pydantic_type and strict in (True, "types")):
        convert = partial(validated, shape, partial(_convert, kind=kind))
        return Hook(shape.name, (), {"shape": shape, "convert": convert})
    return kind


def _unconstrained_type(shape: Shape, strict: Strictness) -> Any:
    kind = shape.kind
    if kind is Any or not shape.is_known or (not strict and _is_plain(shape)):
        return Any
    if kind in (*JSON_SCALARS, UUID):
        return kind
    convert: Callable[[Any], Any]
    if kind is Union:
        convert = partial(_to_member, shape, strict)
    elif shape.is_record:
        convert = partial(_to_model if shape.is_model else _to_record, shape, strict)
    elif kind in MAPPINGS:
        if kind is dict and (keys := shape.parts[0].kind) in (str, Any):
            return dict[keys, msgspec_type(shape.parts[1], strict)]  # type: ignore[misc, valid-type]
        convert = partial(_to_mapping, shape, strict)
    elif kind in ARRAYS or shape.is_named_tuple:
        if kind is list:
            return list[msgspec_type(shape.parts[0], strict)]  # type: ignore[misc]
        convert = partial(_to_array, shape, strict)
    else:
        convert = partial(_to_choice if kind is Literal or issubclass(kind, Enum) else _to_scalar, shape)
    return Hook(shape.name, (), {"shape": shape, "convert": convert})


def _is_plain(shape: Shape, depth: int = 8) -> bool:
    """Return whether JSON data has this type without a conversion."""
    if shape.kind is Literal:
        return not any(isinstance(each, Enum) for each in get_args(shape.hint))
    if shape.kind in MAPPINGS and shape.parts[0].kind not in (str, Any):
        return False
    if shape.kind is Union or shape.is_typed_dict or (ARRAYS | MAPPINGS).get(shape.kind) in (list, dict):
        return depth > 0 and all(
            _is_plain(each, depth - 1) for each in (*shape.parts, *shape.fields.values())
        )
    return shape.kind in (Any, *JSON_SCALARS, bytes, File) or not shape.is_known


def _to_scalar(shape: Shape, data: Any) -> Any:
    kind = shape.kind
    if issubclass(kind, bytes | bytearray) and isinstance(data, bytes | bytearray):
        has_labels = isinstance(data, File) and kind is not bytearray and (data.type or data.name)
        return data if has_labels or type(data) is kind else kind(data)
    if kind is date and isinstance(data, datetime):  # A graph has no dates.
        return data.date()
    if isinstance(data, kind):
        return data
    with contextlib.suppress(*ERRORS, LookupError, OSError):
        if kind is timedelta:
            return timedelta(seconds=data) if type(data) in (int, float) else msgspec.convert(data, kind)
        if issubclass(kind, Decimal) and type(data) in (str, int, float) and kind(str(data)).is_finite():
            return kind(str(data))
        if issubclass(kind, datetime):
            return _to_datetime(kind, data)
        if issubclass(kind, date | time):
            return kind.fromisoformat(data)
        if issubclass(kind, PurePath | UUID) and type(data) is str:
            return kind(data)
    raise ValueError(f"expected {_EXPECTED.get(kind, shape.name)}")


_EXPECTED: Final = {
    Decimal: 'a decimal number, such as "12.50"',
    datetime: 'a date and time, such as "2027-03-26T09:00:00+01:00"',
    date: 'a date, such as "2027-03-26"',
    time: 'a time, such as "09:00:00"',
    timedelta: 'a number of seconds, or a duration such as "PT90S"',
    bytes: "a file",
}


def _to_datetime(kind: Any, data: Any) -> Any:
    """Read a date and time, with an optional zone as in RFC 9557. If the zone's rules differ here, the offset wins."""
    text, _, key = str.partition(data, "[")
    value = kind.fromisoformat(text)
    if not key:
        return value
    zone = ZoneInfo(key.removesuffix("]"))
    for fold in (0, 1):
        if value.utcoffset() in (None, (local := value.replace(tzinfo=zone, fold=fold)).utcoffset()):
            return local
    return value.astimezone(zone)


def _to_choice(shape: Shape, data: Any) -> Any:
    choices = get_args(shape.hint) if shape.kind is Literal else list(shape.kind)
    values = [each.value if isinstance(each, Enum) else each for each in choices]
    for choice, value in zip(choices, values, strict=True):
        with contextlib.suppress(*ERRORS):
            if data is choice or _convert(data, msgspec_type(shape_of(type(value)), True)) == value:
                return choice
    if shape.kind is not Literal and type(data) is not bool:
        with contextlib.suppress(*ERRORS):
            return shape.kind(data)  # a combination of flags, or `_missing_`
    raise ValueError(f"expected one of {', '.join(map(repr, values[:20]))}")


def _to_array(shape: Shape, strict: Strictness, data: Any) -> Any:
    items = [msgspec_type(each, strict) for each in shape.parts]
    data = list(data) if type(data) in ARRAYS else data
    if not shape.is_fixed_tuple:
        return ARRAYS[shape.kind](_convert(data, list[items[0]]))  # type: ignore[valid-type]
    if shape.is_named_tuple and type(data) is list:
        items = items[: max(len(data), len(shape.required))]
    values = _convert(data, tuple[*items])  # type: ignore[valid-type]
    return shape.kind(*values) if shape.is_named_tuple else values


def _to_mapping(shape: Shape, strict: Strictness, data: Any) -> Any:
    keys, values = shape.parts
    data = dict(data) if isinstance(data, dict | frozendict) else data
    found = _convert(data, dict[Any, msgspec_type(values, strict)])  # type: ignore[misc]
    kind = msgspec_type(keys, True)
    result = {_to_key(key, kind): each for key, each in found.items()}
    if len(result) < len(found):
        raise ValueError("two of its keys are equal")
    factory = (
        (ARRAYS | MAPPINGS).get(values.kind, values.kind)
        if values.kind not in (Any, Union, Literal)
        else None
    )
    return defaultdict(factory, result) if shape.kind is defaultdict else MAPPINGS[shape.kind](result)


def _to_key(key: Any, kind: Any) -> Any:
    """Convert a key. One that is not a string was stored as JSON text."""
    try:
        return _convert(key, kind)
    except ERRORS as error:
        with contextlib.suppress(*ERRORS):
            return _convert(json.loads(key), kind)
        raise ValueError(f"a key has the wrong type: {error}") from None


@cache
def fields_type(shape: Shape, strict: Strictness) -> Any:
    """Return the `TypedDict` with which msgspec converts the fields of a record."""
    required = shape.required if not shape.is_model and (strict or not shape.is_typed_dict) else ()
    types = {name: msgspec_type(each, strict) for name, each in shape.fields.items()}
    fields = {name: each if name in required else NotRequired[each] for name, each in types.items()}
    return TypedDict(shape.name, fields)  # type: ignore[operator]


def _to_record(shape: Shape, strict: Strictness, data: Any) -> Any:
    is_validated = hasattr(shape.kind, "__pydantic_validator__")  # Its constructor applies the constraints.
    fields = _convert(data, fields_type(shape, "types" if strict and is_validated else strict))
    if shape.is_typed_dict:
        found = {name: each for name, each in data.items() if name != TAG}
        extra = {name: each for name, each in found.items() if name not in shape.fields}
        if extra and shape.is_closed and strict:
            raise ValueError(f"{shape.name} has no field {min(extra)}")
        if shape.parts:
            found |= _convert(extra, dict[str, msgspec_type(shape.parts[0], strict)])  # type: ignore[misc]
        return found | fields
    declared = shape.kind.__dataclass_fields__
    later = {name: fields.pop(name) for name in list(fields) if not declared[name].init}
    record = shape.kind(**fields)
    for name, each in later.items():
        object.__setattr__(record, name, each)
    return record


def input_names(model: Any) -> dict[str, str]:
    """Return the key under which a Pydantic model reads each of its fields."""
    by_alias = model.model_config.get("validate_by_alias", True)
    aliases = {name: each.validation_alias if by_alias else None for name, each in model.model_fields.items()}
    return {name: alias if type(alias) is str else name for name, alias in aliases.items()}


@cache
def _model_options(model: Any) -> dict[str, bool]:
    """Return the options of `model_validate`. A field with an `AliasPath` or `AliasChoices` is stored by its name."""
    has_paths = any(not isinstance(each.validation_alias, str | None) for each in model.model_fields.values())
    by_name = has_paths and "by_name" in signature_of(model.model_validate).parameters
    return {"strict": False, "by_name": True} if by_name else {"strict": False}


def _to_model(shape: Shape, strict: Strictness, data: Any) -> Any:
    """Let Pydantic validate a model. If it is tagged, its fields have a form that only this module can read."""
    model, unset = shape.kind, []
    if type(data) is dict and TAG in data:
        data, keys = dict(data), input_names(model)
        _, unset = data.pop(TAG), data.pop(UNSET, [])
        fields = _convert(
            {name: data[key] for name, key in keys.items() if key in data}, fields_type(shape, "types")
        )
        data = (
            fields["root"]
            if model.__pydantic_root_model__
            else data | {keys[name]: fields[name] for name in fields}
        )
    value = model.model_validate(data, **_model_options(model))
    value.__pydantic_fields_set__.difference_update(unset)
    return value


def _to_member(union: Shape, strict: Strictness, data: Any) -> Any:
    """Convert to the member that a tag names, or that has the data's own type, or else to the one that fits."""
    members = [each for each in union.parts if (each.kind is NoneType) == (data is None) or each.kind is Any]
    if len(members) == 1 and not (type(data) is dict and TAG in data):
        return _convert(data, msgspec_type(members[0], strict))
    if type(data) is dict and (named := [each for each in members if each.name == data.get(TAG)]):
        members, data = named, data if named[0].is_record else data.get("value")
    members.sort(key=lambda each: (_rank(each, data), each.is_record))
    found: list[tuple[Shape, Any]] = []
    errors = []
    for member in members:
        if found and (not member.is_record or _rank(member, data) > _rank(found[0][0], data)):
            break
        try:
            found.append((member, _convert(data, msgspec_type(member, strict or not member.is_record))))
        except ERRORS as error:
            errors.append((_rank(member, data), error))
        if found and (type(data) is not dict or not found[0][0].is_record):
            break
    names = " | ".join(each.name for each in union.parts).replace("NoneType", "None")
    if len(found) > 1:
        raise ValueError(f"its fields must fit exactly one class of {names}, but fit {len(found)}")
    if found or (not strict and type(data) is not dict):
        return found[0][1] if found else data
    if errors and errors[0][0] < _UNLIKELY and [rank for rank, _ in errors].count(errors[0][0]) == 1:
        raise errors[0][1]
    raise ValueError(f"expected {names}")


_UNLIKELY: Final = 10**6


def _rank(member: Shape, data: Any) -> int:
    """Rank a member of a union. A record counts the unknown fields of the data, and must have its `Literal` values."""
    if not member.is_record or type(data) is not dict:
        return -1 if (ARRAYS | MAPPINGS).get(member.kind, member.kind) in (type(data), Any) else _UNLIKELY
    keys = input_names(member.kind) if member.is_model else {name: name for name in member.fields}
    fixed = {keys[name]: each for name, each in member.fields.items() if each.kind is Literal}
    differs = any(key in data and data[key] not in get_args(each.hint) for key, each in fixed.items())
    return _UNLIKELY + 1 if differs else len(data.keys() - keys.values())
