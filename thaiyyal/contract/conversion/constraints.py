"""Enforces the constraints and validators of an `Annotated` type outside a Pydantic model, and Pydantic's own types."""

from __future__ import annotations

import importlib
import operator
import re
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from functools import cache
from typing import Annotated, Any, Final, Union
from uuid import UUID

from thaiyyal.contract.conversion.shapes import JSON_SCALARS, Shape, library_of

_NATIVE: Final = (*JSON_SCALARS, Decimal, UUID, date, datetime, list, tuple, set, frozenset, dict)
_CHECKS: Final[dict[str, tuple[Callable[[Any, Any], Any], str]]] = {
    "gt": (operator.gt, "a value > {}"),
    "ge": (operator.ge, "a value >= {}"),
    "lt": (operator.lt, "a value < {}"),
    "le": (operator.le, "a value <= {}"),
    "multiple_of": (lambda value, step: Decimal(str(value)) % Decimal(str(step)) == 0, "a multiple of {}"),
    "min_length": (lambda value, least: len(value) >= least, "a length >= {}"),
    "max_length": (lambda value, most: len(value) <= most, "a length <= {}"),
    "pattern": (lambda value, pattern: re.search(pattern, value), "a match of {!r}"),
    "func": (lambda value, predicate: predicate(value), "a value for which its predicate is true"),
}


def reads_data(shape: Shape) -> bool:
    """Return whether Pydantic gets the data itself, and not the value that was converted from it."""
    names = {type(each).__name__ for each in shape.rules}
    return shape.is_pydantic_type or not names.isdisjoint(
        ("BeforeValidator", "WrapValidator", "PlainValidator", "Json")
    )


def validated(shape: Shape, convert: Callable[[Any], Any], data: Any) -> Any:
    """Convert data, and apply the shape's rules. Those of annotated-types and msgspec work without Pydantic."""
    value, rules = data if reads_data(shape) else convert(data), shape.rules
    if shape.is_pydantic_type or any(library_of(type(each)) == "pydantic" for each in rules):
        value = _adapter(shape).validate_python(value, strict=None if reads_data(shape) else True)
        rules = tuple(each for each in rules if type(each).__name__ in ("Meta", "Timezone"))
    for rule in rules if value is not None else ():
        for name, (holds, text) in _CHECKS.items():
            limit = getattr(rule, name, None)
            limit = Decimal(str(limit)) if type(limit) is float and isinstance(value, Decimal) else limit
            if limit is not None and not holds(value, limit):
                raise ValueError(f"expected {text.format(limit)}")
        zone = getattr(rule, "tz", None)
        if zone is not None or type(rule).__name__ == "Timezone":
            if (value.tzinfo is not None) != bool(zone):
                raise ValueError(f"expected a value {'with' if zone else 'without'} a time zone")
            if zone not in (None, True, False, ...) and str(value.tzinfo) != str(zone):
                raise ValueError(f"expected the time zone {zone}")
    return value


@cache
def _adapter(shape: Shape) -> Any:
    base = shape.hint if reads_data(shape) else _outermost(shape)
    rules = [each for each in shape.rules if base is not Any or type(each).__name__ != "Strict"]
    return importlib.import_module("pydantic").TypeAdapter(Annotated[base, *rules, None])


def _outermost(shape: Shape) -> Any:
    """Return a type without its parts, which have already been converted and must not be validated twice."""
    if shape.kind is Union:
        return Union[tuple(map(_outermost, shape.parts))]  # noqa: UP007
    return shape.kind if shape.kind in _NATIVE else Any
