"""Reads the annotations of node/schema/json_fields.py, to derive schemas, JSON and parsers from them."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Iterator
from functools import cache
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    NamedTuple,
    NotRequired,
    Required,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from msgspec import Struct, UnsetType

from node.schema.json_fields import After, Convert, JsonName, Rule


class JsonField(NamedTuple):
    """A field of a class, as the API shows it."""

    attribute: str
    name: str
    kind: Any
    markers: tuple[Any, ...]
    is_required: bool


def split_markers(kind: Any) -> tuple[Any, tuple[Any, ...]]:
    """Split a type into the plain type and its `Annotated` markers, innermost first."""
    return (kind.__origin__, kind.__metadata__) if get_origin(kind) is Annotated else (kind, ())


def with_markers(kind: Any, markers: tuple[Any, ...]) -> Any:
    """Reverse `split_markers`."""
    return Annotated[(kind, *markers)] if markers else kind


def find_marker[M](markers: tuple[Any, ...], kind: type[M]) -> M | None:
    """Return the outermost marker of a class, if there is one."""
    return next((each for each in reversed(markers) if isinstance(each, kind)), None)


def union_members(kind: Any) -> tuple[Any, ...]:
    """Return the members of a union, or nothing for another type."""
    return get_args(kind) if get_origin(kind) in (Union, UnionType) else ()


def without_none(kind: Any) -> Any:
    """Remove None from a union, and keep its markers."""
    plain, markers = split_markers(kind)
    members = tuple(each for each in union_members(plain) if each is not NoneType)
    return with_markers(Union[members], markers) if members else kind  # noqa: UP007


def converted_type(marker: Convert) -> Any:
    """Return the type that a `Convert` function returns."""
    return get_type_hints(marker.function, include_extras=True)["return"]


def has_fields(kind: Any) -> bool:
    """Return whether a type is a struct, dataclass, named tuple or typed dict. Each is a JSON object."""
    return isinstance(kind, type) and (
        issubclass(kind, Struct)
        or dataclasses.is_dataclass(kind)
        or hasattr(kind, "_fields")
        or is_typeddict(kind)
    )


@cache
def json_fields(kind: Any) -> list[JsonField]:
    """Return the fields of a class that the API shows, in the order that it shows them."""
    declared = [each for each in _declared_fields(kind) if Rule.INTERNAL not in each.markers]
    ordered = list(declared)
    for field in declared:
        if after := find_marker(field.markers, After):
            ordered.remove(field)
            ordered.insert([each.name for each in ordered].index(after.name) + 1, field)
    return ordered


def _declared_fields(kind: Any) -> Iterator[JsonField]:
    hints = get_type_hints(kind, include_extras=True)
    names: Iterable[tuple[str, str]]
    if issubclass(kind, Struct):
        names = zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True)
    elif dataclasses.is_dataclass(kind):
        names = [(each.name, each.name) for each in dataclasses.fields(kind)]
    else:
        names = [(name, name) for name in hints]
    for attribute, name in names:
        hint, is_required = hints[attribute], attribute not in getattr(kind, "__optional_keys__", ())
        if get_origin(hint) in (Required, NotRequired):
            hint, is_required = get_args(hint)[0], get_origin(hint) is Required
        yield _field(attribute, name, hint, is_required)
    for attribute in getattr(kind, "json_properties", ()):
        hint = get_type_hints(getattr(kind, attribute).fget, include_extras=True)["return"]
        yield _field(attribute, attribute, hint, True)


def _field(attribute: str, name: str, kind: Any, is_required: bool) -> JsonField:
    plain, markers = split_markers(kind)
    members = union_members(plain)
    if (
        Rule.OMIT_IF_EMPTY in markers
        or Rule.OMIT_IF_NONE in markers
        or (Rule.FLATTENED in markers and members)
    ):
        kind, is_required = without_none(kind), False
    renamed = find_marker(markers, JsonName)
    return JsonField(
        attribute, renamed.name if renamed else name, kind, markers, is_required and UnsetType not in members
    )
