"""The custom GraphQL scalars: `Long`, `Value`, `DateTime` and `Date`."""

from __future__ import annotations

import math
from typing import Any, Final

from graphql import (
    FloatValueNode,
    GraphQLError,
    GraphQLScalarType,
    ListValueNode,
    ObjectValueNode,
    StringValueNode,
    ValueNode,
    value_from_ast_untyped,
)
from graphql.pyutils import inspect

from node.features.graphql.resolver.numbers import read_number


def _long(value: Any) -> int:
    if type(value) is float and value.is_integer():
        value = int(value)
    if type(value) is not int or not -(1 << 63) <= value < 1 << 63:
        raise GraphQLError(f"Long must be an integer of up to 64 bits, not {inspect(value)}")
    return value


def _text(value: Any) -> str:
    if type(value) is not str:
        raise GraphQLError(
            f'a time or date must be a string such as "2026-01-31T12:00:00Z", not {inspect(value)}'
        )
    return value


def _parse_string_literal(node: ValueNode) -> str:
    return _text(node.value if isinstance(node, StringValueNode) else [value_from_ast_untyped(node)])


def _identity(value: Any) -> Any:
    return value


def _parse_value_literal(node: ValueNode) -> Any:
    if isinstance(node, ListValueNode):
        return [_parse_value_literal(each) for each in node.values]
    if isinstance(node, ObjectValueNode):
        return {each.name.value: _parse_value_literal(each.value) for each in node.fields}
    value = read_number(node.value) if isinstance(node, FloatValueNode) else value_from_ast_untyped(node)
    if isinstance(value, float) and not math.isfinite(value):  # it would be encoded as null
        raise GraphQLError("a number is too large; send it as a string")
    return value


LONG: Final = GraphQLScalarType(
    "Long",
    description="An integer that may be too large for `Int`. In JSON, it is a number.",
    coerce_output_value=_long,
    coerce_input_value=_long,
    coerce_input_literal=lambda node: _long(value_from_ast_untyped(node)),
)
VALUE: Final = GraphQLScalarType(
    "Value",
    description='Any JSON value of the HTTP API, including `{"$float": "NaN"}` and `{"$payload": …}`. '
    "Keys are not renamed.",
    coerce_output_value=_identity,
    coerce_input_value=_identity,
    coerce_input_literal=_parse_value_literal,
)
DATE_TIME: Final = GraphQLScalarType(
    "DateTime",
    description="A time with its zone (RFC 3339), such as `2026-01-31T12:00:00.000Z`.",
    coerce_output_value=_text,
    coerce_input_value=_text,
    coerce_input_literal=_parse_string_literal,
)
DATE: Final = GraphQLScalarType(
    "Date",
    description="A date, such as `2026-01-31`.",
    coerce_output_value=_text,
    coerce_input_value=_text,
    coerce_input_literal=_parse_string_literal,
)
