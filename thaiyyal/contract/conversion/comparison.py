"""Compares a value with the one that its receiver would get."""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Iterator, Mapping
from datetime import date, datetime, time
from decimal import Decimal
from functools import cached_property, lru_cache
from itertools import count, repeat
from typing import Any, Final
from uuid import UUID

from thaiyyal.contract.conversion.shapes import JSON_SCALARS, ConversionError, is_model

_AS_TEXT: Final = frozenset({str, float, Decimal, UUID, date})
"""The types whose text shows everything about a value."""
_SEQUENCES: Final = (list, tuple, deque)
_COLLECTIONS: Final = (*_SEQUENCES, set, frozenset, Mapping)
_CHANGED: Final = (
    "it would arrive with another value; a validator or __post_init__ runs again on arrival, "
    "so it must leave its own result unchanged"
)


def fields_of(value: Any) -> dict[str, Any] | None:
    """Return the fields of a dataclass or a Pydantic model, or None for any other value."""
    names = _field_names(type(value))  # type: ignore[arg-type]
    if names is None:
        return None
    fields = {name: each for name in names if (each := getattr(value, name, ...)) is not ...}
    return fields | (getattr(value, "__pydantic_extra__", None) or {})


@lru_cache(4096)
def _field_names(kind: Any) -> tuple[str, ...] | None:
    if is_model(kind):
        return tuple(kind.model_fields)
    return tuple(each.name for each in dataclasses.fields(kind)) if dataclasses.is_dataclass(kind) else None


def is_same(sent: Any, arrived: Any) -> bool:
    """Return whether two values are equal and have the same types, at every depth."""
    return difference(sent, arrived, "") is None


def difference(
    sent: Any, arrived: Any, path: str, *, allows_conversion: bool = False
) -> ConversionError | None:
    """Return the first difference, or None.

    With `allows_conversion`, a value may have become the annotated type if nothing was lost, as a tuple becomes a list.
    """
    pending = deque([(sent, arrived, path)])
    while pending:
        sent, arrived, path = pending.popleft()
        if reason := _reason(sent, arrived, allows_conversion):
            return ConversionError(path, reason)
        for part, other, form, at in _parts(sent, arrived):
            kind = type(part)
            is_equal = part is other or (kind is type(other) and kind in _AS_TEXT and str(part) == str(other))
            if not is_equal:
                pending.append((part, other, path + form.format(at)))
    return None


def _reason(sent: Any, arrived: Any, allows_conversion: bool) -> str:
    """Return how two values differ, apart from their parts."""
    kind, other = type(sent), type(arrived)
    if isinstance(sent, bytes) and isinstance(arrived, bytes):  # The engine passes all bytes on as a `File`.
        return "" if sent == arrived else _CHANGED
    if isinstance(sent, _COLLECTIONS) and isinstance(arrived, _COLLECTIONS) and len(sent) != len(arrived):
        return _CHANGED
    if kind is not other:
        is_rounded = isinstance(sent, int) and other is float and sent != arrived
        are_records = fields_of(sent) is not None and fields_of(arrived) is not None
        is_lossy = is_rounded or (are_records and not is_generic_origin(kind, other))
        return "" if allows_conversion and not is_lossy else type_change(kind, other)
    if isinstance(sent, _COLLECTIONS):
        lost = [
            name
            for name in ("default_factory", "maxlen")
            if getattr(sent, name, 0) != getattr(arrived, name, 0)
        ]
        return f"its {lost[0]} would be lost; send a plain dict or list" if lost else ""
    if kind not in JSON_SCALARS and fields_of(sent) is not None:
        name = _lost_attribute(sent, arrived)
        return name and f"its attribute {name} would be lost or changed; make it a field"
    return "" if _details(sent) == _details(arrived) or sent != sent else _CHANGED


def type_change(sent: type, arrived: type) -> str:
    """Return the reason for refusing a value that would arrive as another type."""
    return (
        f"its type would change from {sent.__name__} to {arrived.__name__}; add its class to the annotation"
    )


def is_generic_origin(kind: type, other: type) -> bool:
    """Return whether `other` is the generic Pydantic model `kind` with type arguments."""
    return getattr(other, "__pydantic_generic_metadata__", {}).get("origin") is kind


def _parts(sent: Any, arrived: Any) -> Iterator[tuple[Any, Any, str, Any]]:
    """Yield the pairs of parts to compare, with the format and the value of their paths."""
    if isinstance(sent, set | frozenset) and isinstance(arrived, set | frozenset):
        equal = {each: each for each in arrived}
        yield from (
            (each, equal.get(each, each if type(each) in JSON_SCALARS else ...), "", "") for each in sent
        )
    elif isinstance(sent, _SEQUENCES) and isinstance(arrived, _SEQUENCES):
        yield from zip(sent, arrived, repeat("[{}]"), count())
    elif isinstance(sent, Mapping) and isinstance(arrived, Mapping):
        equal = {key: key for key in arrived}
        for (key, each), in_order in zip(sent.items(), arrived, strict=True):
            yield key, (found := equal.get(key, in_order)), "", ""
            yield each, arrived[found], ".{}", key
    elif not (
        is_model(type(sent)) and isinstance(arrived, Mapping)
    ):  # That has the model's own keys and forms.
        first, second = (
            each if isinstance(each, Mapping) else fields_of(each) or {} for each in (sent, arrived)
        )
        for name, each in first.items():  # A record that is built from a dict may normalize its scalars.
            if name in second and (first is not sent or type(each) not in JSON_SCALARS):
                yield each, second[name], ".{}", name


def _details(value: Any) -> Any:
    """Return a scalar with the details that `==` ignores."""
    if isinstance(value, Decimal):
        return value.as_tuple()
    if isinstance(value, datetime | time):
        return value.isoformat(), getattr(value.tzinfo, "key", None)
    return value


def _lost_attribute(sent: Any, arrived: Any) -> str:
    """Return the name of an attribute that is not a field, and that the restored record does not have.

    Objects that have no equality, such as locks, are not compared.
    """
    if is_model(type(sent)):
        if unset := sent.model_fields_set ^ arrived.model_fields_set:
            return f"model_fields_set ({min(unset)})"
        first, second = sent.__pydantic_private__ or {}, arrived.__pydantic_private__ or {}
    else:
        first, second = getattr(sent, "__dict__", {}), getattr(arrived, "__dict__", {})
    ignored = {"__orig_class__", *getattr(sent, "__dataclass_fields__", ())}
    for name, each in first.items():
        if name in ignored or isinstance(getattr(type(sent), name, None), cached_property):
            continue
        has_equality = each is None or any("__eq__" in vars(base) for base in type(each).__mro__[:-1])
        if name not in second or (has_equality and not is_same(each, second[name])):
            return str(name)
    return ""
