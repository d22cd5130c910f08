"""Derives the parser and the OpenAPI description of a query parameter from its type.

The type is `str`, `int`, `float`, `bool` or a `Literal`, with optional `msgspec.Meta` constraints. Any other type needs
`Parse`.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, Any, Final, Literal, get_args, get_origin

from msgspec import Meta

from node.api.annotations import find_marker, split_markers, with_markers, without_none
from node.api.openapi.schema import Json, query
from node.api.openapi.type_schemas import SchemaBuilder
from node.api.responses.problems import invalid_query
from node.schema.json_fields import Doc, JsonName, Schema

EXACT_INTEGER_MAX: Final = 1 << 53
"""The largest integer that all JSON parsers read exactly."""


@dataclass(frozen=True)
class Parse:
    """Parses a parameter with a function, whose `ValueError` says what is wrong. `sent_as` gives the schema."""

    function: Callable[[str], Any]
    sent_as: Any = str


@dataclass(frozen=True)
class IfInvalid:
    """Replaces the error message for an invalid parameter. `{got}` stands for the quoted value."""

    message: str


Limit = Annotated[int, Meta(ge=1, le=500), Doc("The maximum number of items per page.")]
Cursor = Annotated[str | None, Doc("The cursor returned with the previous page.")]


class QueryParameter:
    """One query parameter. `attribute` is its name in Python, and `name` its name in the URL."""

    def __init__(self, attribute: str, kind: Any, *, is_required: bool) -> None:
        self._kind, self._markers = split_markers(without_none(kind))
        renamed = find_marker(self._markers, JsonName)
        self.attribute = attribute
        self.name = renamed.name if renamed else attribute
        self.is_required = is_required
        self._custom = find_marker(self._markers, Parse)
        self._limits = find_marker(self._markers, Meta) or Meta()
        self._choices = get_args(self._kind) if get_origin(self._kind) is Literal else ()
        if not (self._custom or self._choices or self._kind in (str, int, float, bool)):
            raise TypeError(
                f"the query parameter {attribute} needs `Parse`, because its type is {self._kind}"
            )

    def describe(self) -> Json:
        """Return the OpenAPI parameter object."""
        kind = self._custom.sent_as if self._custom else self._kind
        schema = dict(
            SchemaBuilder().schema(with_markers(Literal["0", "1"] if kind is bool else kind, self._markers))
        )
        description = schema.pop("description", "")
        return query(self.name, schema, description) | {"required": self.is_required}

    def parse(self, text: str | None) -> Any:
        """Return the parameter's value. Raises `ApiError` if it is invalid, or absent (None)."""
        try:
            if text is None:
                raise ValueError("is required")
            return self._parse(text)
        except ValueError as error:
            custom = find_marker(self._markers, IfInvalid)
            message = custom.message.replace("{got}", repr((text or "")[:50])) if custom else str(error)
            raise invalid_query(self.name, message) from None

    def _parse(self, text: str) -> Any:
        limits = self._limits
        if limits.max_length is not None and len(text) > limits.max_length:
            raise ValueError(f"has more than {limits.max_length} characters")
        if limits.min_length is not None and len(text) < limits.min_length:
            raise ValueError(f"has fewer than {limits.min_length} characters")
        if limits.pattern is not None and not re.fullmatch(limits.pattern, text, re.ASCII):
            raise ValueError(f"must match {limits.pattern}, got {text[:50]!r}")
        if self._custom:
            return self._custom.function(text)
        if self._choices and text not in self._choices:
            raise ValueError(f"must be one of {', '.join(self._choices)}, got {text[:50]!r}")
        if self._kind in (int, float):
            parse = parse_integer if self._kind is int else parse_number
            return parse(text, limits.ge or 0, EXACT_INTEGER_MAX if limits.le is None else limits.le)
        return parse_flag(text) if self._kind is bool else text


def parse_integer(text: str, low: float = 0, high: float = EXACT_INTEGER_MAX) -> int:
    """Parse an integer within bounds. Raises `ValueError`."""
    if re.fullmatch(r"-?[0-9]{1,18}", text, re.ASCII) and low <= int(text) <= high:
        return int(text)
    raise ValueError(f"must be an integer from {low} to {high}, got {text[:50]!r}")


def parse_number(text: str, low: float, high: float) -> float:
    """Parse a decimal number within bounds. Raises `ValueError`."""
    if re.fullmatch(r"[0-9]{1,12}(\.[0-9]{1,9})?", text, re.ASCII) and low <= float(text) <= high:
        return float(text)
    raise ValueError(f"must be a number from {low:g} to {high:g}, got {text[:50]!r}")


def parse_flag(text: str) -> bool:
    """Parse a boolean, such as `?steps=1`. A parameter without a value is true. Raises `ValueError`."""
    if text not in ("0", "false", "1", "true", ""):
        raise ValueError(f"must be 1 or 0, got {text[:50]!r}")
    return text not in ("0", "false")


BooleanFlag = Annotated[bool, Parse(parse_flag, Any), Schema(type="boolean")]
"""A flag that is documented as a boolean. A plain `bool` accepts the same texts, and is documented as 0 or 1."""
