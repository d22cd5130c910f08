"""Type annotations that declare which `bytes` fields of a message hold user values.

Code that encrypts, decrypts or offloads values uses these annotations to find them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from types import UnionType
from typing import Annotated, Any, Final, Union, get_args, get_origin

from msgspec import Struct, structs
from msgspec.structs import replace

_WHOLE: Final = "value"
_BIG: Final = "value of any size"
_PLAIN: Final = "no value"

Value = Annotated[bytes, _WHOLE]
"""A user value, encoded with the language's codec. It is encrypted if its tenant has encryption at rest."""
BigValue = Annotated[bytes, _BIG]
"""A user value that an execution stores. It may refer to payloads, and its large parts become payloads."""
Plain = Annotated[bytes, _PLAIN]
"""Bytes that anyone who sees the message may read, such as definitions, hashes and records."""

ValueTransform = Callable[[bytes, bool], bytes]
"""Takes a value and whether it is a `BigValue`, and returns its replacement."""
ValueMapper = Callable[[Any, ValueTransform], Any]


@cache
def mapper_of(kind: Any) -> ValueMapper | None:
    """Return a function that replaces all user values in an object of this type, in a stable order.

    Returns None if the type never holds user values. Raises TypeError, with the name of the field, if a `bytes` field
    has none of the annotations.
    """
    return _build_mapper(kind, getattr(kind, "__name__", str(kind)))


def values_in(found: Any, mapper: ValueMapper) -> list[tuple[bytes, bool]]:
    """Return the user values in an object, in the mapper's order, each with whether it is a `BigValue`."""
    values: list[tuple[bytes, bool]] = []

    def collect(value: bytes, is_big: bool) -> bytes:
        values.append((value, is_big))
        return value

    mapper(found, collect)
    return values


def _build_mapper(kind: Any, where: str) -> ValueMapper | None:
    origin, parts = get_origin(kind), get_args(kind)
    if kind is bytes:
        raise TypeError(
            f"{where} has bytes that are neither Value, BigValue nor Plain (node/values/fields.py)"
        )
    if origin is Annotated and parts[0] is bytes:
        is_big = _BIG in parts
        return None if _PLAIN in parts else lambda found, by: by(found, is_big)
    if origin is Annotated:
        return _build_mapper(parts[0], where)
    if isinstance(origin or kind, type) and issubclass(origin or kind, Struct):
        fields = {
            each.name: _build_mapper(each.type, f"{kind.__name__}.{each.name}")
            for each in structs.fields(kind)
        }
        inner = {name: mapper for name, mapper in fields.items() if mapper is not None}
        return _struct_mapper(inner) if inner else None
    found = {
        _runtime_class(part): mapper for part in parts if (mapper := _build_mapper(part, where)) is not None
    }
    if not found:
        return None
    if origin is list:
        [item] = found.values()
        return lambda items, by: [item(each, by) for each in items]
    if origin is dict:
        [value] = found.values()
        return lambda entries, by: {key: value(each, by) for key, each in entries.items()}
    if origin not in (Union, UnionType):
        raise TypeError(f"{where} has values in a {origin.__name__}, which is not searched for values")
    return lambda one, by: found[type(one)](one, by) if type(one) in found else one


def _struct_mapper(fields: dict[str, ValueMapper]) -> ValueMapper:
    def map_struct(found: Any, by: ValueTransform) -> Any:
        for name, mapper in fields.items():
            if (
                value := getattr(found, name)
            ) is not None:  # Most of the thousands of steps in a view have no value.
                found = replace(found, **{name: mapper(value, by)})
        return found

    return map_struct


def _runtime_class(kind: Any) -> Any:
    """Return the class that `type()` gives for a value with this annotation."""
    return _runtime_class(get_args(kind)[0]) if get_origin(kind) is Annotated else get_origin(kind) or kind
