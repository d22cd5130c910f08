"""Builds the client's dataclasses from JSON objects, as the types of their fields describe.

- A field reads the key with its own name, unless its metadata is `json_key(…)` or `computed(…)`.
- A field named `raw` gets the whole object.
- Nested dataclasses and tuples are converted. Other values are not copied or validated.
- Unknown keys are ignored, because a newer server may add some.
- If a key is missing, the field gets its default, or None if its type allows that. Otherwise, `TypeError` is raised.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import MISSING, fields, is_dataclass
from functools import cache, partial
from types import NoneType, UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints

_Converter = Callable[[Any], Any]

_lenient_classes: set[type] = set()


def decode[T](kind: type[T], item: Mapping[str, Any]) -> T:
    """Build a dataclass from a JSON object."""
    return kind(**_reader(kind).read(item))


def decode_all[T](kind: type[T], items: Iterable[Mapping[str, Any]]) -> tuple[T, ...]:
    """Build a dataclass from each JSON object."""
    return tuple(decode(kind, item) for item in items)


def encode(value: Any) -> Any:
    """Convert a result to plain data like `dataclasses.asdict`, but name each field by its JSON key."""
    if is_dataclass(value):
        return {
            each.metadata.get("json_key", each.name): encode(getattr(value, each.name))
            for each in fields(value)
        }
    if isinstance(value, Mapping):
        return {key: encode(each) for key, each in value.items()}
    return list(map(encode, value)) if isinstance(value, list | tuple) else value


def json_key(key: str) -> dict[str, Any]:
    """Return the metadata of a field that has another name in JSON."""
    return {"json_key": key}


def computed(read: Callable[[Mapping[str, Any]], Any]) -> dict[str, Any]:
    """Return the metadata of a field whose JSON value `read` derives from the whole object."""
    return {"computed": read}


def lenient[T](kind: type[T]) -> type[T]:
    """Mark a dataclass whose missing fields are None, whatever their types."""
    _lenient_classes.add(kind)
    return kind


class _FieldReader:
    """Reads the field values of one dataclass. It inspects the types once, so that each read is fast."""

    def __init__(self, kind: type) -> None:
        self._keys: list[tuple[str, str]] = []
        self._computed: list[tuple[str, _Converter]] = []
        self._converters: list[tuple[str, _Converter]] = []
        self._if_missing: dict[str, None] = {}
        hints = get_type_hints(kind)
        for field in fields(kind):
            name, hint = field.name, hints[field.name]
            if name == "raw":
                self._computed.append((name, lambda item: item))
            elif "computed" in field.metadata:
                self._computed.append((name, field.metadata["computed"]))
            else:
                self._keys.append((name, field.metadata.get("json_key", name)))
            if convert := _converter(hint):
                self._converters.append((name, convert))
            is_required = field.default is MISSING and field.default_factory is MISSING
            if is_required and (hint is Any or NoneType in get_args(hint) or kind in _lenient_classes):
                self._if_missing[name] = None

    def read(self, item: Mapping[str, Any]) -> dict[str, Any]:
        values: dict[str, Any] = self._if_missing.copy()
        for name, key in self._keys:
            if key in item:
                values[name] = item[key]
        for name, read in self._computed:
            values[name] = read(item)
        for name, convert in self._converters:
            if (value := values.get(name)) is not None:
                values[name] = convert(value)
        return values


_reader: Callable[[type], _FieldReader] = cache(_FieldReader)


def _converter(hint: Any) -> _Converter | None:
    """Return the function that converts a JSON value to the type `hint`, or None if it needs no conversion."""
    if isinstance(hint, type) and is_dataclass(hint):
        return partial(decode, hint)
    origin, arguments = get_origin(hint), get_args(hint)
    if origin not in (tuple, Sequence, Mapping, Union, UnionType):
        return None
    inner = _converter(arguments[1 if origin is Mapping else 0])
    if inner is None:
        return tuple if origin is tuple else None
    if origin is tuple:
        return lambda values: tuple(map(inner, values))
    if origin is Sequence:
        return lambda values: list(map(inner, values))
    if origin is Mapping:
        return lambda values: {key: inner(value) for key, value in values.items()}
    assert arguments[1:] == (NoneType,), f"cannot decode {hint}"
    return lambda value: None if value is None else inner(value)
