"""Derives JSON Schemas from types. They describe the JSON that node/api/responses/json_types.py renders."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum
from types import NoneType
from typing import Any, Final, Literal, get_args, get_origin

from msgspec import Meta, Raw, UnsetType

from node.api.annotations import (
    converted_type,
    find_marker,
    has_fields,
    json_fields,
    split_markers,
    union_members,
    with_markers,
)
from node.api.openapi.schema import TEXT_OR_NULL, TIME, Json, object_of, ref
from node.schema.json_fields import SCHEMA_NAMES, Convert, Envelope, Ref, Rule, Schema
from node.schema.pages import Page
from node.values.fields import BigValue, Value

_SCALARS: Final = {str: "string", int: "integer", float: "number", bool: "boolean", NoneType: "null"}
_META_KEYWORDS: Final = {
    "ge": "minimum",
    "gt": "exclusiveMinimum",
    "le": "maximum",
    "min_length": "minLength",
    "max_length": "maxLength",
    "pattern": "pattern",
    "description": "description",
}


class SchemaBuilder:
    """Builds the schemas of types, and collects in `named` those that they refer to by name."""

    def __init__(self) -> None:
        self.named: dict[str, Json] = {}
        self._owners: dict[str, Any] = {}

    def response(self, kind: Any) -> Json:
        """Return the schema of a whole response. A class without a `schema_name` is listed under its own name."""
        if has_fields(kind) and kind not in SCHEMA_NAMES:
            return self._named_class(kind, kind.__name__, {})
        return self.schema(kind)

    def schema(self, kind: Any) -> Json:
        """Return the schema of a type. Raises `TypeError` if the type has no JSON form."""
        if kind in (Any, object, Raw, Value, BigValue):
            return {}
        plain, markers = split_markers(kind)
        if markers:
            return self._marked(with_markers(plain, markers[:-1]), markers[-1])
        if members := union_members(kind):
            return self._union(members)
        if kind in SCHEMA_NAMES:
            return self._named_class(kind, *SCHEMA_NAMES[kind])
        if has_fields(kind):
            return self.inline(kind)
        if kind in _SCALARS:
            return {"type": _SCALARS[kind]}
        if isinstance(kind, type) and issubclass(kind, Enum):
            return {"enum": [each.value for each in kind]}
        return self._generic(kind)

    def _generic(self, kind: Any) -> Json:
        origin, parts = get_origin(kind), get_args(kind)
        if origin is Literal:
            return {"const": parts[0]} if isinstance(parts[0], bool) else {"enum": list(parts)}
        if origin in (dict, Mapping):
            values = self.schema(parts[1])
            return {"type": "object", "additionalProperties": values} if values else {"type": "object"}
        if origin in (list, tuple, Sequence) and len(set(parts) - {...}) == 1:
            return {"type": "array", "items": self.schema(parts[0])}
        raise TypeError(f"{kind} has no JSON form; see the annotations in node/schema/json_fields.py")

    def _marked(self, kind: Any, marker: Any) -> Json:
        match marker:
            case Rule.TIMESTAMP:
                return TIME
            case Rule.NULL_IF_EMPTY:
                return _nullable(self.schema(kind))
            case Convert():
                return self.schema(converted_type(marker))
            case Envelope():
                return self._envelope(kind, marker)
            case Ref(name):
                return ref(name)
            case Schema():
                return self.schema(kind) | marker.keywords
            case Meta():
                given = {key: getattr(marker, name) for name, key in _META_KEYWORDS.items()}
                given |= marker.extra_json_schema or {}
                return self.schema(kind) | {key: value for key, value in given.items() if value is not None}
        return self.schema(kind)

    def _union(self, members: tuple[Any, ...]) -> Json:
        implied = (NoneType, UnsetType, int) if float in members else (NoneType, UnsetType)
        choices = [self.schema(each) for each in members if each not in implied]
        schema = choices[0] if len(choices) == 1 else {"anyOf": choices}
        return _nullable(schema) if NoneType in members else schema

    def inline(self, kind: Any) -> Json:
        """Return the object schema of a class itself, even if the class has a schema name."""
        properties: Json = {}
        required: list[str] = []
        for field in json_fields(kind):
            if Rule.UNDOCUMENTED in field.markers:
                continue
            if Rule.FLATTENED in field.markers:
                part = self.inline(split_markers(field.kind)[0])
            else:
                part = object_of({field.name: self.schema(field.kind)})
            properties |= part["properties"]
            required += part["required"] if field.is_required else ()
        return object_of(properties, optional=[name for name in properties if name not in required])

    def _named_class(self, kind: Any, name: str, keywords: Json) -> Json:
        if self._claim(name, kind):
            self.named[name] = self.inline(kind) | keywords
        return ref(name)

    def _envelope(self, kind: Any, envelope: Envelope) -> Json:
        if self._claim(envelope.name, (kind, envelope)):
            if get_origin(kind) is Page:
                items = {"type": "array", "items": self.schema(get_args(kind)[0])}
                self.named[envelope.name] = object_of(
                    {envelope.key: items, envelope.cursor_key: TEXT_OR_NULL}
                )
            else:
                self.named[envelope.name] = object_of({envelope.key: self.schema(kind)})
        return ref(envelope.name)

    def _claim(self, name: str, owner: Any) -> bool:
        """Return whether a schema name is new. Raises `ValueError` if another type has it."""
        is_new = name not in self._owners
        if self._owners.setdefault(name, owner) != owner:
            raise ValueError(f"{self._owners[name]} and {owner} both have the schema name {name}")
        return is_new


def response_schema_name(kind: Any) -> str | None:
    """Return the name that `SchemaBuilder.response` gives a type, without the cost of building its schema."""
    if envelope := find_marker(split_markers(kind)[1], Envelope):
        return envelope.name
    if kind in SCHEMA_NAMES:
        return SCHEMA_NAMES[kind][0]
    return str(kind.__name__) if has_fields(kind) else None


def _nullable(schema: Json) -> Json:
    if "enum" in schema:
        return schema | {"enum": list(dict.fromkeys([*schema["enum"], None]))}
    if isinstance(schema.get("type"), str):
        return schema | {"type": [schema["type"], "null"]}
    if "$ref" in schema or "anyOf" in schema:
        return {"anyOf": [*schema.get("anyOf", [schema]), {"type": "null"}]}
    return schema  # It already allows null.
