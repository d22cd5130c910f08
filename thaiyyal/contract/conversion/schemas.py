"""Describes types as the JSON Schemas with which a node checks starts and signals (node/language/declared_types.py).

A schema never refuses what `load` accepts. If `load` can refuse more, for example in a validator, the schema has the
flag `x-needs-code`, and the node also asks the deployed code.
"""

from __future__ import annotations

import dataclasses
import math
from collections.abc import Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from pathlib import PurePath
from types import NoneType
from typing import Any, Final, Literal, Union, get_args
from uuid import UUID

from thaiyyal.contract.conversion.constraints import reads_data
from thaiyyal.contract.conversion.loading import input_names
from thaiyyal.contract.conversion.shapes import ARRAYS, JSON_SCALARS, MAPPINGS, Shape
from thaiyyal.contract.type_hints import Json

shapes_max: Final = 2000
"""The number of types that are described for one workflow. The code checks the others."""
depth_max: Final = 40
choices_max: Final = 1000
_SCALARS: Final[dict[Any, Json]] = {
    NoneType: {"type": ["null"]},
    bool: {"type": ["boolean"]},
    int: {"type": ["integer"]},
    float: {"type": ["number"]},
    str: {"type": ["string"]},
    bytes: {"type": ["bytes"]},
    bytearray: {"type": ["bytes"]},
    PurePath: {"type": ["string"]},
    Decimal: {"type": ["string", "number"], "format": "decimal"},
    UUID: {"type": ["string"], "format": "uuid"},
    datetime: {"type": ["string"], "format": "date-time"},
    date: {"type": ["string"], "format": "date"},
    time: {"type": ["string"], "format": "time"},
    timedelta: {"type": ["string", "number"], "format": "duration"},
}


class SchemaWriter:
    """Writes the schemas of one workflow, which share `definitions`."""

    def __init__(self) -> None:
        self.definitions: Final[Json] = {}
        self._names: dict[tuple[Shape, bool], str] = {}
        self._open: set[tuple[Shape, bool]] = set()
        self._count = 0
        self._is_cut = False

    def schema(self, shapes: Sequence[Shape]) -> Json:
        """Return the schema of a value that may have any of these types. It is empty if every value is valid."""
        found = _any_of([self._schema(each, False) for each in shapes])
        if any(each.kind is Any for each in shapes):
            return {}
        return found | {"x-needs-code": True} if self._is_cut or _needs_code(shapes) else found

    def _schema(self, shape: Shape, is_lax: bool) -> Json:
        """Describe a shape. Inside a Pydantic model, which has its own rules, only find the rounded decimals."""
        key = shape, is_lax
        if key in self._names or key in self._open:
            return self._reference(key)
        self._count += 1
        if self._count > shapes_max or len(self._open) >= depth_max:
            self._is_cut = True
            return {}
        self._open.add(key)
        found = self._lax(shape) if is_lax or shape.is_model or reads_data(shape) else self._strict(shape)
        self._open.remove(key)
        if key not in self._names and not (shape.is_record and found):
            return found
        reference = self._reference(key)
        self.definitions[self._names[key]] = found
        return reference

    def _reference(self, key: tuple[Shape, bool]) -> Json:
        if key not in self._names:
            name = key[0].name
            self._names[key] = f"{name}.{len(self._names)}" if name in self._names.values() else name
        return {"$ref": f"#/$defs/{self._names[key]}"}

    def _strict(self, shape: Shape) -> Json:
        if shape.is_record:
            fields = {name: self._schema(each, False) for name, each in shape.fields.items()}
            required = [name for name in fields if name in shape.required]
            extra = {"additionalProperties": self._schema(shape.parts[0], False)} if shape.parts else {}
            return {"type": ["object"], "properties": fields, "required": required} | extra
        parts = [self._schema(each, False) for each in shape.parts]
        if shape.kind is Union:
            return _any_of(parts)
        if shape.is_fixed_tuple:
            least = len(shape.required if shape.is_named_tuple else parts)
            return {"type": ["array"], "prefixItems": parts, "minItems": least, "items": False}
        if shape.kind in ARRAYS:
            return {"type": ["array"], "items": parts[0]}
        if shape.kind in MAPPINGS:
            return {"type": ["object"], "additionalProperties": parts[1]}
        if _has_choices(shape):
            return {"enum": choices} if (choices := _choices(shape)) else {}
        bases = getattr(shape.kind, "__mro__", ()) if shape.is_known else ()
        return next((_SCALARS[each] for each in bases if each in _SCALARS), {})

    def _lax(self, shape: Shape) -> Json:
        if shape.is_model and shape.kind.__pydantic_root_model__:
            return self._schema(shape.fields["root"], True)
        if shape.is_record:
            keys = input_names(shape.kind) if shape.is_model else {}
            fields = {
                name: found for name, each in shape.fields.items() if (found := self._schema(each, True))
            }
            return (
                {"properties": fields | {keys.get(name, name): fields[name] for name in fields}}
                if fields
                else {}
            )
        parts = [self._schema(each, True) for each in shape.parts]
        if not any(parts):
            return {"format": "exact"} if shape.kind is Decimal else {}
        if shape.kind is Union:
            takes_floats = any(each.kind in (float, Any) for each in shape.parts)
            return {} if takes_floats else _any_of([each for each in parts if each])
        if shape.is_fixed_tuple:
            return {"prefixItems": parts}
        return {"additionalProperties" if shape.kind in MAPPINGS else "items": parts[-1]}


def _any_of(members: list[Json]) -> Json:
    distinct = [each for at, each in enumerate(members) if each not in members[:at]]
    return {} if not all(distinct) else distinct[0] if len(distinct) == 1 else {"anyOf": distinct}


def _has_choices(shape: Shape) -> bool:
    return shape.kind is Literal or (isinstance(shape.kind, type) and issubclass(shape.kind, Enum))


def _choices(shape: Shape) -> list[Any]:
    """Return all values of a `Literal` or an enum, or nothing if JSON cannot list them."""
    if shape.kind is not Literal and (
        issubclass(shape.kind, Flag) or shape.kind._missing_.__qualname__ != "Enum._missing_"
    ):
        return []
    members = get_args(shape.hint) if shape.kind is Literal else list(shape.kind)
    values = [each.value if isinstance(each, Enum) else each for each in members]
    is_json = all(
        type(each) in JSON_SCALARS and (type(each) is not float or math.isfinite(each)) for each in values
    )
    return values if is_json and len(values) <= choices_max else []


def _needs_code(shapes: Sequence[Shape]) -> bool:
    pending, seen = list(shapes), set()
    for shape in pending:
        if shape not in seen:
            seen.add(shape)
            if len(seen) > shapes_max or _has_further_rules(shape):
                return True
            pending += [*shape.parts, *shape.fields.values()]
    return False


def _has_further_rules(shape: Shape) -> bool:
    """Return whether `load` can refuse data that matches the schema, apart from the shape's parts and fields."""
    kind = shape.kind
    if shape.is_model or shape.is_pydantic_type or shape.rules or shape.is_closed:
        return True
    if dataclasses.is_dataclass(kind):
        is_generated = (
            getattr(getattr(shape.kind.__init__, "__code__", None), "co_filename", "") == "<string>"
        )
        return not is_generated or hasattr(kind, "__post_init__")
    if kind is Union:  # Data must fit only one of the records.
        return sum(each.is_record for each in shape.parts) > 1
    if kind in MAPPINGS:
        return shape.parts[0].kind not in (str, Any)
    if ARRAYS.get(kind) in (set, frozenset):  # An item may have no hash.
        return shape.parts[0].kind not in _SCALARS and not _has_choices(shape.parts[0])
    return _has_choices(shape) and not _choices(shape)
