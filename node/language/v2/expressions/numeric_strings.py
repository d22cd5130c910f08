"""Rejects operations that would treat a number in a string as text, such as `price + 1` for the price "12.50".

Each check raises `ExpressionError`. The parser omits the checks for operands that are text on purpose, such as
`'No. '` and `string(zip)`. Messages contain no values, because those can be personal data or secrets.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from node.language.v2.expressions.scope import reject_mistake
from node.language.v2.expressions.typed_strings import check_timestamp_keys, check_typed_membership
from node.language.values import Int64, Value

chars_max: Final = 200
"""A longer string is never numeric."""

CONVERT: Final = "convert the string with number(…)"
SET_COLUMN_TYPE: Final = (
    "number(…) cannot read a decimal comma, digit groups or a unit, but a parse step can: "
    'for a column of a table, set "types": {"COLUMN": "number"} there'
)
_HOW_TO_ADD: Final = (
    "to add, convert each string with number(…); to join, write string(a) + b, join([a, b]) or {{ a }}{{ b }}"
)
ADDS_NUMBER: Final = f"cannot add a number and a string; {_HOW_TO_ADD}"
ADDS_STRINGS: Final = f"cannot add two numeric strings; {_HOW_TO_ADD}"
COMPARES: Final = (
    f"cannot compare a number with a numeric string; {CONVERT}, or convert the number with string(…)"
)
_ORDERS: Final = (
    "cannot order numeric strings; to order them by value, write {}; "
    "to order codes such as ZIP codes alphabetically, write {}"
)
ORDERS: Final = _ORDERS.format("number(a) < number(b)", "string(a) < string(b)")
_ORDERS_EXTREME: Final = _ORDERS.format("number(…) around each", "string(…) around each")
_ORDERS_ARRAY: Final = _ORDERS.format("values.map(x => number(x))", "values.map(x => string(x))")
_ORDERS_SORT: Final = _ORDERS.format("sort(values, x => number(x))", "sort(values, x => string(x))")

_NUMERIC: Final = re.compile(
    r"""\s*[-+]?(?:[$€£¥₹]\s?-?)?
    (?:(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]{1,3})?
      |[0-9]+,[0-9]+
      |[0-9]{1,3}(?:,[0-9]{2})*(?:[,'\u00a0\u202f ][0-9]{3})+(?:[.,][0-9]+)?
      |[0-9]{1,3}(?:\.[0-9]{3})+,[0-9]+)
    (?:\s?[$€£¥₹%])?\s*\Z""",
    re.VERBOSE,
)
_QUOTED_NUMBER: Final = re.compile(r"[$€£¥₹]?(?:[1-9][0-9]*(?:,[0-9]+)*(?:\.[0-9]+)?|0[.,][0-9]+)")
_FORMATTING: Final = re.compile(r"[,'$€£¥₹%]|[0-9]\s[0-9]")
_FIRST_CHARACTERS: Final = frozenset("0123456789 \t\n+-.$€£¥₹")  # This test is much faster than the pattern.
_NUMBERS: Final = frozenset({float, int, Int64})


def is_numeric(value: Value) -> bool:
    """Return whether the value is a string such as `12.50`, `007`, `$1,200.00` or `12,50 €`."""
    return (
        type(value) is str
        and value[:1] in _FIRST_CHARACTERS
        and len(value) <= chars_max
        and _NUMERIC.match(value) is not None
    )


def is_formatted_number(value: Value) -> bool:
    """Return whether the value is a numeric string that `number()` cannot convert, such as `1.234,50 €`."""
    return is_numeric(value) and _FORMATTING.search(value) is not None


def is_text_literal(literal: str) -> bool:
    """Return whether `+` joins to a literal. `'1'` is a number in quotes, but `'0'`, `'+49'` and `'-1'` are not."""
    return _QUOTED_NUMBER.fullmatch(literal) is None


def check_addition(left: Value, right: Value) -> None:
    """Reject `+` of a number and any string, or of two numeric strings. One of the operands must be a string."""
    if type(left) in _NUMBERS or type(right) in _NUMBERS:
        reject_mistake(ADDS_NUMBER)
    elif is_numeric(left) and is_numeric(right):
        reject_mistake(ADDS_STRINGS)


def check_equality(left: Value, right: Value) -> None:
    """Reject the comparison of a number with a numeric string, whatever their values are."""
    if (type(left) in _NUMBERS and is_numeric(right)) or (type(right) in _NUMBERS and is_numeric(left)):
        reject_mistake(COMPARES)


def check_membership(needle: Value, haystack: Value) -> None:
    """Reject a failed search for a number among numeric strings, or for a numeric string among numbers."""
    if isinstance(haystack, list):
        if type(needle) in _NUMBERS:
            is_mixed = any(map(is_numeric, haystack))
        else:
            is_mixed = is_numeric(needle) and not _NUMBERS.isdisjoint(map(type, haystack))
        if is_mixed:
            reject_mistake(COMPARES)
        check_typed_membership(needle, haystack)


def check_distinct(keys: Sequence[Value]) -> None:
    """Reject keys that mix numbers and numeric strings, because duplicates among them would not be found."""
    if not _NUMBERS.isdisjoint(map(type, keys)) and any(map(is_numeric, keys)):
        reject_mistake(
            "cannot compare numbers with numeric strings; convert each key with number(…) or string(…)"
        )


def check_comparison(left: Value, right: Value) -> None:
    """Reject the ordering of two numeric strings."""
    if is_numeric(left) and is_numeric(right):
        reject_mistake(ORDERS)


def check_sort_keys(keys: Iterable[Value], message: str) -> None:
    """Reject keys of which at least two, and at least half, are numeric strings. Empty keys do not count.

    A column of prices with an "n/a" is therefore rejected, but not a column of titles with "1984" and "2001".
    """
    texts = [key for key in keys if type(key) is str and key]
    numeric = sum(map(is_numeric, texts))
    if numeric >= 2 and 2 * numeric >= len(texts):
        reject_mistake(message)
    check_timestamp_keys(texts)


def sort_step_message(key: str) -> str:
    """Return the error of a `sort` step that sorts numeric strings by the expression `key`."""
    return _ORDERS.format(f"the key number({key})", f"the key string({key})")


def _checked_sort(sort: Callable[..., Value], items: Value, key: Any = None, *order: Value) -> Value:
    keys: list[Value] = []

    def recorded_key(item: Value) -> Value:
        keys.append(key(item))
        return keys[-1]

    result = sort(items, None if key is None else recorded_key, *order)
    check_sort_keys(result if key is None else keys, _ORDERS_SORT)
    return result


def _checked_extreme(function: Callable[..., Value], *arguments: Value) -> Value:
    result = function(*arguments)
    if type(result) is str and len(arguments) > 1:
        check_sort_keys(arguments, _ORDERS_EXTREME)
    elif type(result) is str and isinstance(arguments[0], list):
        check_sort_keys(arguments[0], _ORDERS_ARRAY)
    return result


def _checked_search(search: Callable[..., Value], haystack: Value, needle: Value) -> Value:
    result = search(haystack, needle)
    if result is False or result == -1:
        check_membership(needle, haystack)
    return result


ORDERING_FUNCTIONS: Final = frozenset({"sort", "min", "max"})
CHECKED_FUNCTIONS: Final[Mapping[str, Callable[..., Value]]] = {
    "sort": _checked_sort,
    "min": _checked_extreme,
    "max": _checked_extreme,
    "contains": _checked_search,
    "includes": _checked_search,
    "indexOf": _checked_search,
}
"""Each wrapper takes the function and its arguments, and returns the function's result."""
