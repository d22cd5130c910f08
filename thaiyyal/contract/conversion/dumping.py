"""Converts a value to the JSON data from which the receiver's annotation restores it."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from itertools import repeat
from pathlib import PurePath
from typing import Any, Final, Literal, Union, get_args
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from thaiyyal.contract.conversion.comparison import (
    difference,
    fields_of,
    is_generic_origin,
    is_same,
    type_change,
)
from thaiyyal.contract.conversion.loading import TAGGED, input_names, load_shape
from thaiyyal.contract.conversion.shapes import (
    ARRAYS,
    JSON_SCALARS,
    MAPPINGS,
    NOT_IN_HISTORY,
    TAG,
    UNSET,
    ConversionError,
    Shape,
    is_model,
    is_pydantic_type,
    shape_of,
)
from thaiyyal.contract.rounded_numbers import may_be_rounded

_ANY: Final = shape_of(Any)
_UNCHANGED: Final = frozenset(JSON_SCALARS) - {float}
_COMMON_SCALARS: Final = frozenset({float, Decimal, UUID, date, datetime})
_FLOAT_EXACT_MAX: Final = 2**53
KEPT: Final = "__kept_fields__"
"""The attribute of a `TypedDict` that stands for a remote class, which drops all fields but these."""


def dump(value: Any, hint: Any, name: str = "", *, is_result: bool = False) -> Any:
    """Return the data from which `load` restores this value, or raise `ConversionError`.

    In a result, a record without an annotation becomes a `dict`, and plain data need not have the annotated type.
    """
    if type(value) in _UNCHANGED and (type(value) is hint or hint is Any):
        return value
    shape = shape_of(hint)
    dumper = _Dumper(has_tags=True, is_result=is_result)
    data = dumper.run(value, shape, name)
    try:
        arrived = load_shape(data, shape, name)
    except ConversionError:
        if not is_result:
            raise
        arrived = value if value is None else load_shape(data, shape, name, strict=False)
    if dumper.is_plain and value == arrived:
        return data
    if error := difference(value, arrived, name, allows_conversion=True):
        raise error
    return data


def to_data(value: Any, name: str = "") -> Any:
    """Return JSON data and files for a receiver whose annotation is unknown, or raise `ConversionError`."""
    return _Dumper(has_tags=False, is_result=False).run(value, _ANY, name)


class _Dumper:
    def __init__(self, *, has_tags: bool, is_result: bool) -> None:
        self._has_tags, self._is_result = has_tags, is_result
        self.is_plain = True  # Whether the value has only JSON's types, which `==` can compare.

    def run(self, value: Any, shape: Shape, path: str) -> Any:
        try:
            return self._dump(value, shape, path)
        except RecursionError:
            raise ConversionError(path, "it is nested too deeply, or contains itself") from None

    def _dump(self, value: Any, shape: Shape, path: str) -> Any:
        kind = type(value)
        if kind in _UNCHANGED:
            return value
        if kind is float and _needs_decimal(shape) and may_be_rounded(value):
            raise ConversionError(
                path, "a float with more than 15 digits is not exact; calculate with Decimal, or round it"
            )
        if kind is float and not value.is_integer():
            return value
        if shape.kind is Union:
            return self._member(value, shape, path)
        if kind is dict:
            return self._object(value, shape, path)
        self.is_plain &= kind in (list, float)
        data = self._untagged(value, shape, path)
        if not self._has_tags or (shape.kind is not Any and shape.is_known):
            return data
        if kind is datetime and value.utcoffset() is not None and "[" not in data:
            return value  # The engine has this type, and files.
        if kind is type(data) or isinstance(value, bytes) or (kind is shape.kind and shape.is_pydantic_type):
            return data
        if TAGGED.get(kind.__name__) is kind:
            return _tagged(kind.__name__, data)
        is_equal = value == data if isinstance(value, Enum) else self._is_result
        if isinstance(value, str | int | float | Mapping) and not isinstance(value, Enum):
            return data  # such as NumPy's float64, or a defaultdict
        if self._is_result and is_equal:
            return data
        raise _needs_annotation(value, path)

    def _untagged(self, value: Any, shape: Shape, path: str) -> Any:
        if type(value) in _COMMON_SCALARS:
            return _scalar(value, shape, path)
        if isinstance(value, Enum):
            return to_data(value.value, path)
        if hasattr(shape.kind, KEPT) and (names := fields_of(value)):
            keys = input_names(type(value)) if is_model(type(value)) else {}
            if lost := {keys.get(name, name) for name in names} - getattr(shape.kind, KEPT):
                raise ConversionError(path, f"{shape.name} has no field {min(lost)}")
        if is_model(type(value)):
            if self._has_tags and not shape.is_model:
                return self._model_as_dict(value, shape, path)
            return self._model(_as_annotated(value, shape, path) if shape.is_model else value, path)
        if (fields := fields_of(value)) is not None or isinstance(value, Mapping):
            return self._object(value if fields is None else fields, shape, path)
        if not isinstance(value, list | tuple | set | frozenset | deque):
            return _scalar(value, shape, path)
        is_fixed = shape.is_fixed_tuple and len(value) == len(shape.parts)
        parts: Iterable[Shape] = (
            shape.parts if is_fixed else repeat(shape.parts[0] if shape.kind in ARRAYS else _ANY)
        )
        items = [
            each if type(each) in _UNCHANGED else self._dump(each, part, f"{path}[{at}]")
            for at, (each, part) in enumerate(zip(value, parts, strict=False))
        ]
        return sorted(items, key=repr) if isinstance(value, set | frozenset) else items

    def _object(self, value: Mapping[Any, Any], shape: Shape, path: str) -> Any:
        keys, values = shape.parts if shape.kind in MAPPINGS else (_ANY, _ANY)
        values = shape.parts[0] if shape.is_typed_dict and shape.parts else values
        if (shape.is_dataclass or shape.is_closed) and (unknown := value.keys() - shape.fields.keys()):
            raise ConversionError(path, f"{shape.name} has no field {min(map(str, unknown))}")
        items = {
            key: each
            if type(each) in _UNCHANGED
            else self._dump(each, shape.fields.get(key, values), f"{path}.{key}")
            for key, each in value.items()
        }
        if keys.kind in (str, Any) and {str}.issuperset(map(type, items)) and TAG not in items:
            return items
        self.is_plain = False
        texts = [to_data(key, path) for key in items]
        data = {
            text if type(text) is str else json.dumps(text, default=repr): each
            for text, each in zip(texts, items.values(), strict=True)
        }
        if len(data) < len(items) and not self._has_tags:
            raise ConversionError(path, "two of its keys are equal as strings")
        if not self._has_tags or (
            len(data) == len(items) and TAG not in data and keys.kind not in (Any, Union)
        ):
            return data
        kind = type(value).__name__ if type(value).__name__ in TAGGED else "dict"
        return {TAG: kind, "value": [[self._dump(key, keys, path), each] for key, each in items.items()]}

    def _member(self, value: Any, union: Shape, path: str) -> Any:
        """Dump a member of a union, with a tag if its data would be restored as another member."""
        others = [each for each in union.parts if each.kind is not type(None)]
        if len(others) == 1:
            return self._dump(value, others[0], path)
        members = [each for each in others if _is_member(value, each)]
        members = members or [each for each in others if _is_member(value, each, is_exact=False)]
        if not members and fields_of(value) and any(hasattr(each.kind, KEPT) for each in others):
            members = [each for each in others if each.is_typed_dict or each.kind in MAPPINGS]
        if not members:
            self.is_plain = False
            return to_data(value, path)
        found, error = [], None
        for member in members:
            try:
                data = self._dump(value, member, path)
                found.append((member, data, load_shape(data, member, path)))
            except ConversionError as failed:
                error = error or failed
        if error is not None and not found:
            raise error
        member, data, restored = next((each for each in found if is_same(value, each[2])), found[0])
        tagged = (
            {**data, TAG: member.name}
            if member.is_record and type(data) is dict
            else _tagged(member.name, data)
        )
        return _first_restored([data, tagged], restored, union, path)

    def _model_as_dict(self, value: Any, shape: Shape, path: str) -> Any:
        """Dump a Pydantic model for a receiver whose annotation is not a model."""
        if shape.is_record:
            keys = input_names(type(value))
            fields = {keys.get(name, name): each for name, each in (fields_of(value) or {}).items()}
            return self._object(fields, shape, path)
        if not self._is_result:
            raise _needs_annotation(value, path)
        to_data(value, path)  # It refuses the secrets that Pydantic would mask.
        options = {"by_alias": True, "warnings": False}
        return self._exact_parts(value.model_dump(**options), value.model_dump(mode="json", **options))

    def _exact_parts(self, python: Any, plain: Any) -> Any:
        """Dump the output of a model. A part that only Pydantic knows, such as a URL, is taken from `plain`."""
        try:
            return self._dump(python, _ANY, "")
        except ConversionError:
            if type(python) is type(plain) is dict and len(python) == len(plain):
                pairs = zip(python.values(), plain.items(), strict=True)
                return {key: self._exact_parts(part, plain_part) for part, (key, plain_part) in pairs}
            if type(python) is type(plain) is list and len(python) == len(plain):
                return list(map(self._exact_parts, python, plain, strict=True))
            return plain

    def _model(self, value: Any, path: str) -> Any:
        """Dump all fields of a Pydantic model in its input form."""
        model = type(value)
        shape, keys = shape_of(model), input_names(model)
        data = self._object(value.model_extra or {}, _ANY, path)
        for name, key in keys.items():
            try:
                data[key] = self._dump(getattr(value, name, None), shape.fields[name], f"{path}.{name}")
            except ConversionError as failed:
                if NOT_IN_HISTORY in str(failed) or name not in (serialized := _serialized(value)):
                    raise
                data[key] = serialized[name]  # a type that only Pydantic knows, such as a URL
        if not self._has_tags:
            return data["root"] if model.__pydantic_root_model__ else data
        return _first_restored(_model_forms(value, data), value, shape, path)


def _as_annotated(value: Any, shape: Shape, path: str) -> Any:
    """Return a model as an instance of exactly the annotated class. `Page(…)` may stand for `Page[Line](…)`."""
    if is_generic_origin(type(value), shape.kind):
        return shape.kind.model_construct(value.model_fields_set, **(fields_of(value) or {}))
    if type(value) is not shape.kind:
        raise ConversionError(path, type_change(type(value), shape.kind))
    return value


def _model_forms(value: Any, data: dict[str, Any]) -> Iterator[Any]:
    """Yield the forms from which a model may be restored, simplest first."""
    model, keys = type(value), input_names(type(value))
    unset = [name for name in keys if name not in value.model_fields_set]
    tag = {TAG: model.__name__} | ({UNSET: unset} if unset else {})
    if not unset:
        yield data["root"] if model.__pydantic_root_model__ else data
    yield data | tag
    # A validator may reject a default, which it has not seen before, or need the form that a serializer writes.
    defaults = {keys[name] for name in unset if model.model_fields[name].default_factory is None}
    yield {key: each for key, each in data.items() if key not in defaults} | tag
    own = data | {keys[name]: each for name, each in _serialized(value).items() if name in keys}
    yield {key: each for key, each in own.items() if key not in defaults}


def _needs_annotation(value: Any, path: str) -> ConversionError:
    return ConversionError(
        path, f"the receiver needs an annotation that names the class {type(value).__name__}"
    )


def _serialized(value: Any) -> dict[str, Any]:
    """Return the fields of a model as Pydantic serializes them, or nothing if it cannot."""
    try:
        found = value.model_dump(mode="json", by_alias=False, round_trip=True, warnings=False)
    except TypeError, ValueError:
        return {}
    return {"root": found} if value.__pydantic_root_model__ else found if type(found) is dict else {}


def _first_restored(forms: Iterable[Any], value: Any, shape: Shape, path: str) -> Any:
    """Return the first form that is restored as the value, or raise the error of the first one with a tag."""
    errors = []
    for data in forms:
        try:
            error = difference(value, load_shape(data, shape, path), path)
        except ConversionError as failed:
            error = failed
        if error is None:
            return data
        errors += [error] if type(data) is dict and TAG in data else []
    raise errors[0]


def _tagged(name: str, data: Any) -> Any:
    is_mapping = TAGGED.get(name) in MAPPINGS and type(data) is dict
    if type(data) is dict and data.get(TAG) == name:
        return data
    return {TAG: name, "value": [list(pair) for pair in data.items()] if is_mapping else data}


def _needs_decimal(shape: Shape) -> bool:
    if shape.kind is not Union:
        return shape.kind is Decimal
    return any(map(_needs_decimal, shape.parts)) and all(
        each.kind not in (float, Any) for each in shape.parts
    )


def _is_member(value: Any, member: Shape, *, is_exact: bool = True) -> bool:
    if member.kind is Union:
        return any(_is_member(value, each, is_exact=is_exact) for each in member.parts)
    if member.kind is Literal:
        return any(value is each for each in get_args(member.hint))
    kind = dict if member.is_typed_dict else member.kind
    if is_exact:
        return kind is Any or type(value) is (ARRAYS | MAPPINGS).get(kind, kind)
    return member.is_known and isinstance(value, kind)


def _scalar(value: Any, shape: Shape, path: str) -> Any:
    reason = f"a value of type {type(value).__name__} cannot be stored"
    if isinstance(value, float):  # The engine does not tell 2.0 from 2.
        return int(value) if value.is_integer() and abs(value) <= _FLOAT_EXACT_MAX else float(value)
    if isinstance(value, str | int):
        return str.__str__(value) if isinstance(value, str) else int(value)
    if isinstance(value, bytes | bytearray | memoryview):
        return value if isinstance(value, bytes) else bytes(value)
    if isinstance(value, Decimal) and (not value.is_finite() or shape.kind in (int, float)):
        reason = (
            f"expected `{shape.name}`, got a Decimal" if value.is_finite() else "a Decimal must be finite"
        )
    elif isinstance(value, Decimal | UUID | PurePath) or is_pydantic_type(type(value)):
        return str(value)
    elif isinstance(value, timedelta):
        return msgspec.to_builtins(timedelta(value.days, value.seconds, value.microseconds))
    elif isinstance(value, datetime) and shape.kind is date:
        reason = "expected a date, got a datetime; pass its .date()"
    elif isinstance(value, datetime) and isinstance(value.tzinfo, ZoneInfo) and value.tzinfo.key:
        return f"{value.isoformat()}[{value.tzinfo.key}]"
    elif isinstance(value, datetime | time) and value.tzinfo and value.tzinfo.utcoffset(None) is None:
        reason = "its time zone cannot be stored; use a datetime with a zoneinfo.ZoneInfo, or a fixed offset"
    elif isinstance(value, date | time):
        return value.isoformat()
    elif hasattr(value, "get_secret_value"):
        reason = NOT_IN_HISTORY
    raise ConversionError(path, reason)
