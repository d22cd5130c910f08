"""Implements the operators of language version 2.

Values are not converted implicitly, except that a scalar is converted when it is added to a string.
"""

from __future__ import annotations

import json
import math
import operator
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any

from node.language.v2.expressions.numeric_strings import (
    CONVERT,
    SET_COLUMN_TYPE,
    is_formatted_number,
    is_numeric,
)
from node.language.v2.expressions.scope import (
    LIST_LENGTH_MAX,
    TEXT_LENGTH_MAX,
    ExpressionError,
    emulate_release_0_1,
)
from node.language.values import (
    INTEGER_DIGITS_MAX,
    INTEGER_EXACT_MAX,
    Bytes,
    Int64,
    JsonNumber,
    MapSlice,
    SliceMap,
    StringPtr,
    StringSlice,
    Value,
    is_inexact,
    json_float,
    normalize_integer,
    parse_big_integer,
    to_int_if_exact,
    to_json,
)

KIND_NAMES = {
    float: "number",
    int: "number",
    Int64: "number",
    str: "text",
    bool: "boolean",
    type(None): "null",
    dict: "object",
    datetime: "date",
    Bytes: "bytes",
}

FIELDS_OF_BYTES: Mapping[str, Callable[[Bytes], Value]] = {
    "type": lambda value: value.type,
    "name": lambda value: value.name,
    "size": lambda value: float(len(value.data)),
    "length": lambda value: float(len(value.data)),
}
"""The fields that an expression can read from a `Bytes` value."""


def kind_name(value: Value) -> str:
    """Return the user-facing type name: number, text, boolean, null, array, object, date or bytes."""
    return KIND_NAMES.get(type(value)) or ("array" if isinstance(value, list) else type(value).__name__)


def to_plain_value(value: Value) -> Value:
    """Convert the Go-specific types in the result of a version 1 step to plain data."""
    kind = type(value)
    if kind is float or kind is str or kind is bool or value is None:
        return value
    if kind is int or kind is Int64:
        return int(value) if is_inexact(value) else float(value)
    if kind is dict:
        return {key: to_plain_value(item) for key, item in value.items()}
    if isinstance(value, list):
        return [to_plain_value(item) for item in value]
    if kind is JsonNumber:
        found = parse_big_integer(value.text)
        return float(value.text) if found is None else found
    if kind is MapSlice or kind is StringSlice:
        return [to_plain_value(item) for item in value.items]
    if kind is SliceMap:
        return {key: [to_plain_value(item) for item in items] for key, items in value.items.items()}
    if kind is StringPtr:
        return value.value
    return value


def negative(value: Value) -> Value:
    """Return `-value`."""
    # Zero must become the float -0, which is visible in policy keys.
    if type(value) is int and value and not emulate_release_0_1.get():
        return normalize_integer(-value)
    return -number(value, "-")


def equal(left: Value, right: Value) -> bool:
    """Compare deeply. A boolean never equals a number, "5" is not 5, and bytes are compared by content only."""
    left_kind, right_kind = type(left), type(right)
    if left_kind is right_kind:
        if left_kind is dict:
            return left.keys() == right.keys() and all(equal(left[key], right[key]) for key in left)
        if left_kind is list:
            return len(left) == len(right) and all(map(equal, left, right, strict=True))
        if left_kind is Bytes:
            return bool(left.data == right.data)
        return bool(left == right)
    if left_kind is bool or right_kind is bool:
        return False
    if left_kind in _NUMBERS and right_kind in _NUMBERS:
        left, right = _coerce_numbers(left, right)
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(map(equal, left, right, strict=True))
    return bool(left == right)


def _coerce_numbers(left: Value, right: Value) -> tuple[Value, Value]:
    """Convert both numbers to floats if one is a float beyond 2**53, which has already lost its last digits."""
    is_rounded = any(type(each) is float and abs(each) > INTEGER_EXACT_MAX for each in (left, right))
    return (
        (_as_float(left), _as_float(right)) if is_rounded and not emulate_release_0_1.get() else (left, right)
    )


def _apply_arithmetic(operation: Callable[[Any, Any], Any], left: Value, right: Value, sign: str) -> Value:
    """Apply an operation, exactly if both operands are integers. A float beyond 2**53 does not count as one."""
    if not emulate_release_0_1.get():
        first, second = _exact_integer(left), _exact_integer(right)
        if first is not None and second is not None:
            return _bounded(operation(first, second))
    return operation(number(left, sign), number(right, sign))


def _exact_integer(value: Value) -> int | None:
    if type(value) is float:
        return int(value) if -INTEGER_EXACT_MAX <= value <= INTEGER_EXACT_MAX and value.is_integer() else None
    return int(value)


def _bounded(result: int) -> Value:
    try:
        return normalize_integer(result)
    except OverflowError:
        raise ExpressionError(f"the number grows past {INTEGER_DIGITS_MAX} digits") from None


def sum_numbers(values: Sequence[Value], add: Callable[[Iterable[float]], float] = math.fsum) -> Value:
    """Return the exact sum if all numbers are integers, and otherwise the result of `add`."""
    if int not in set(map(type, values)):
        result = float(add(values))
        if -_EXACT < result < _EXACT or emulate_release_0_1.get():
            return result
    exact = (
        []
        if emulate_release_0_1.get()
        else [exactly for value in values if (exactly := _exact_integer(value)) is not None]
    )
    if len(exact) < len(values):
        return float(add([number(value, "each element") for value in values]))
    return _bounded(sum(exact))


def number(value: Value, what: str) -> float:
    """Convert a number to a float. For any other value, raise an `ExpressionError` that names `what`."""
    kind = type(value)
    if kind is float:
        return value  # type: ignore[no-any-return]
    if kind is int or kind is Int64:
        try:
            return float(value)
        except OverflowError:
            raise ExpressionError(
                f"a number with {len(str(abs(value)))} digits is too large for {what}"
            ) from None
    raise ExpressionError(f"{what} needs a number, got {kind_name(value)}{conversion_hint(value)}")


def conversion_hint(*values: Value) -> str:
    """Return the end of an error message that suggests a fix if one of the values is null or a numeric string."""
    if any(value is None for value in values):
        return "; filter out the nulls first, or give a default, as in `x ?? 0`"
    if any(map(is_formatted_number, values)):
        return f"; {SET_COLUMN_TYPE}"
    return f"; {CONVERT}" if any(map(is_numeric, values)) else ""


def _check_numbers(left: Value, right: Value, sign: str) -> None:
    for value in (left, right):
        if type(value) not in _NUMBERS:
            raise ExpressionError(f"{sign} needs a number, got {kind_name(value)}{conversion_hint(value)}")


def _as_float(value: float) -> float:
    try:
        return float(value)
    except OverflowError:
        return math.inf if value > 0 else -math.inf


def boolean(value: Value, what: str) -> bool:
    if value is True or value is False:
        return value
    raise ExpressionError(f"{what} needs true or false, got {kind_name(value)}")


def number_text(value: float) -> str:
    """Format a number for users: 3.0 becomes `3`, and NaN and infinity are spelled out."""
    if 1e-15 <= abs(value) < 1e-6 and not emulate_release_0_1.get():
        return f"{Decimal(repr(value)):f}"
    if math.isfinite(value):
        return json_float(value)
    return "NaN" if value != value else ("Infinity" if value > 0 else "-Infinity")


def scalar_text(value: Value) -> str | None:
    """Return the text of a string, number, boolean, date or UTF-8 bytes. Return None for anything else."""
    kind = type(value)
    if kind is str:
        return value  # type: ignore[no-any-return]
    if kind is bool:
        return "true" if value else "false"
    if kind is float:
        return number_text(value)
    if kind is int or kind is Int64:
        return (
            str(int(value))
            if is_inexact(value) and not emulate_release_0_1.get()
            else number_text(_as_float(value))
        )
    if kind is datetime:
        return value.isoformat()  # type: ignore[no-any-return]
    if kind is Bytes:
        try:
            return value.data.decode("utf-8-sig")  # type: ignore[no-any-return]
        except UnicodeDecodeError:
            return None
    return None


def json_text(value: Value) -> str:
    """Encode a value as JSON, with integers as plain digits. Raises `ValueError` if JSON cannot represent it."""
    return _encode_json(_json_data(value))


_encode_json = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode


def _json_data(value: Value) -> Any:
    """Return `to_json` of the value, with whole numbers as ints."""
    kind = type(value)
    if kind is float and math.isfinite(value):
        if not value.is_integer():
            return value
        if abs(value) < 1e15:
            return int(value)
        return value if emulate_release_0_1.get() else to_int_if_exact(value)
    if kind is dict:
        return {key: item if type(item) is str else _json_data(item) for key, item in value.items()}
    if kind is list:
        return [item if type(item) is str else _json_data(item) for item in value]
    plain = to_json(value)
    return _json_data(plain) if type(plain) in (float, dict, list) else plain


def add(left: Value, right: Value) -> Value:
    left_kind, right_kind = type(left), type(right)
    if left_kind is float and right_kind is float:
        result = left + right
        return result if -_EXACT < result < _EXACT else _apply_arithmetic(operator.add, left, right, "+")
    if left_kind is str or right_kind is str:
        left_text, right_text = scalar_text(left), scalar_text(right)
        if left_text is not None and right_text is not None:
            if len(left_text) + len(right_text) > TEXT_LENGTH_MAX:
                raise ExpressionError(f"the text grows past {TEXT_LENGTH_MAX} characters")
            return left_text + right_text
    if isinstance(left, list) and isinstance(right, list):
        if len(left) + len(right) > LIST_LENGTH_MAX:
            raise ExpressionError(f"the array grows past {LIST_LENGTH_MAX} elements")
        return [*left, *right]
    if left_kind in _NUMBERS and right_kind in _NUMBERS:
        return _apply_arithmetic(operator.add, left, right, "+")
    raise ExpressionError(
        f"+ needs two numbers, two arrays, or at least one string; got {_pair(left, right)}"
    )


_NUMBERS = frozenset({float, int, Int64})
_EXACT = float(INTEGER_EXACT_MAX)
"""A float result below this magnitude is exact. One that equals it may have been rounded."""


def _pair(left: Value, right: Value) -> str:
    return f"{kind_name(left)} and {kind_name(right)}"


def subtract(left: Value, right: Value) -> Value:
    if type(left) is float and type(right) is float:
        result = left - right
        return result if -_EXACT < result < _EXACT else _apply_arithmetic(operator.sub, left, right, "-")
    if type(left) is datetime and type(right) is datetime:
        return (left - right).total_seconds()
    _check_numbers(left, right, "-")
    return _apply_arithmetic(operator.sub, left, right, "-")


def multiply(left: Value, right: Value) -> Value:
    if type(left) is float and type(right) is float:
        result = left * right
        return result if -_EXACT < result < _EXACT else _apply_arithmetic(operator.mul, left, right, "*")
    _check_numbers(left, right, "*")
    return _apply_arithmetic(operator.mul, left, right, "*")


def divide(left: Value, right: Value) -> Value:
    _check_numbers(left, right, "/")
    if right == 0:
        raise ExpressionError("division by zero")
    if emulate_release_0_1.get():
        return float(left) / float(right)
    try:
        return left / right
    except OverflowError:
        raise ExpressionError("the result of / has too many digits for a number with a fraction") from None


def remainder(left: Value, right: Value) -> Value:
    """Return the remainder with the sign of the left operand, as in C and JavaScript."""
    _check_numbers(left, right, "%")
    if right == 0:
        raise ExpressionError("division by zero")
    return _apply_arithmetic(_truncated_remainder, left, right, "%")


def _truncated_remainder(left: float, right: float) -> float:
    if type(left) is int:
        rest = abs(left) % abs(right)
        return -rest if left < 0 else rest
    if not math.isfinite(left):
        raise ExpressionError("% needs finite numbers")
    return math.fmod(left, right)


def power(left: Value, right: Value) -> Value:
    base, exponent = number(left, "**"), number(right, "**")
    exact = _integer_power(left, right)
    if exact is not None:
        return exact
    try:
        result = base**exponent
    except (OverflowError, ZeroDivisionError) as error:
        raise ExpressionError(f"** has no result: {error}") from error
    if isinstance(result, complex):
        raise ExpressionError("** of a negative number needs a whole exponent")
    return result


def _integer_power(left: Value, right: Value) -> Value:
    """Return the exact power of two integers, or None for other operands or a result with too many digits."""
    base, exponent = (
        (None, None) if emulate_release_0_1.get() else (_exact_integer(left), _exact_integer(right))
    )
    if (
        base is None
        or exponent is None
        or exponent < 0
        or exponent * base.bit_length() > 4 * INTEGER_DIGITS_MAX
    ):
        return None
    try:
        return normalize_integer(base**exponent)
    except OverflowError:
        return None


def less(left: Value, right: Value) -> bool:
    left, right = _comparable_pair(left, right)
    return bool(left < right)


def less_or_equal(left: Value, right: Value) -> bool:
    left, right = _comparable_pair(left, right)
    return bool(left <= right)


def greater(left: Value, right: Value) -> bool:
    left, right = _comparable_pair(left, right)
    return bool(left > right)


def greater_or_equal(left: Value, right: Value) -> bool:
    left, right = _comparable_pair(left, right)
    return bool(left >= right)


def _comparable_pair(left: Value, right: Value) -> tuple[Value, Value]:
    """Return both values in comparable form. Raises `ExpressionError` if their types cannot be ordered."""
    left_kind, right_kind = type(left), type(right)
    if left_kind is right_kind and (left_kind is float or left_kind is str or left_kind is datetime):
        return left, right
    if left_kind in _NUMBERS and right_kind in _NUMBERS:
        return (left, right) if left_kind is right_kind else _coerce_numbers(left, right)
    hint = conversion_hint(left, right) if left_kind in _NUMBERS or right_kind in _NUMBERS else ""
    raise ExpressionError(
        f"< and > compare two numbers, two strings or two dates; got {_pair(left, right)}{hint}"
    )


def index_of(needle: Value, items: list[Value]) -> int:
    """Return the index of the first item that is `equal` to the needle, or -1."""
    if type(needle) is str or (
        type(needle) is float and needle == needle and {float}.issuperset(map(type, items))
    ):
        return (
            items.index(needle) if needle in items else -1
        )  # Python's `==` is the same as `equal` for these.
    return next((at for at, item in enumerate(items) if equal(needle, item)), -1)


def contains(needle: Value, haystack: Value) -> bool:
    """Evaluate `needle in haystack` for an array element, an object key or a substring."""
    if isinstance(haystack, list):
        return index_of(needle, haystack) >= 0
    if type(haystack) is str and type(needle) is str:
        return needle in haystack
    if type(haystack) is dict and type(needle) is str:
        return needle in haystack
    raise ExpressionError(
        f"`in` searches an array, the keys of an object, or a string for a substring; got {_pair(needle, haystack)}"
    )
