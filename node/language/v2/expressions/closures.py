"""Builds the closures that evaluate an expression. The parser in `grammar.py` calls one builder per construct."""

from __future__ import annotations

import operator
from collections.abc import Callable
from difflib import get_close_matches

from node.language.v2.expressions import operators
from node.language.v2.expressions.missing_fields import field_hint
from node.language.v2.expressions.numeric_strings import (
    check_addition,
    check_comparison,
    check_equality,
    check_membership,
)
from node.language.v2.expressions.scope import (
    Closure,
    ExpressionError,
    ExpressionScope,
    MissingValue,
    SampleSecrets,
    emulate_release_0_1,
)
from node.language.v2.expressions.tokens import WORD, bracket_notation
from node.language.v2.expressions.typed_strings import check_timestamp_comparison, check_typed_equality
from node.language.values import INTEGER_EXACT_MAX, Bytes, Int64, Value, parse_big_integer


def constant(value: Value) -> Closure:
    return lambda _scope: value


def number(text: str) -> Closure:
    rounded, exact = float(text), parse_big_integer(text)
    if exact is None:
        return lambda _scope: rounded
    return lambda _scope: rounded if emulate_release_0_1.get() else exact


def name_lookup(name: str, position: int, text: str) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        try:
            return scope.names[name]
        except KeyError:
            current = scope.current
            if type(current) is dict and name in current:
                return current[name]
            known = list(scope.names)
            raise MissingValue(
                lambda: (
                    "unknown name "
                    f"{name!r}{_hyphen_hint(text, position, current) or _unknown_name_hint(known, current, name)}"
                ),
                position,
            ) from None

    return run


def _hyphen_hint(text: str, position: int, current: Value) -> str:
    """Return a hint about bracket notation if the name at this position is part of a hyphenated field."""
    start = position
    while start and (text[start - 1].isalnum() or text[start - 1] in "_$-"):
        start -= 1
    found = WORD.match(text, start)
    if found is None or "-" not in found[0]:
        return ""
    if start and text[start - 1] == ".":
        return f"; a field with a hyphen is written {bracket_notation(text, position)}"
    is_field = type(current) is dict and found[0] in current
    return f'; the field {found[0]!r} is written input["{found[0]}"]' if is_field else ""


def _unknown_name_hint(names: list[str], current: Value, name: str) -> str:
    if name == "node":
        return "; add a step ID after it, as in node.total"
    fields = current if type(current) is dict else ()
    if suggestions := get_close_matches(name, [*names, "node", *fields], n=1):
        return f"; did you mean {suggestions[0]!r}?"
    return field_hint(name, fields) or f"; known here: {', '.join(sorted(names)[:12])}"


def step_result(step_id: str, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        try:
            return scope.nodes[step_id]
        except KeyError:
            raise MissingValue(
                f"step {step_id!r} has no result (it did not run before this one)", position
            ) from None

    return run


def secret(name: str, position: int, fields: list[str]) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        if scope.secrets is None:
            text = f"secrets.{name}: secrets are stored on nodes, and are not available here"
            raise ExpressionError(text, position)
        if name not in scope.secrets:  # not Missing: `??` must not hide it
            text = f"there is no secret {name!r}; create it with `thaiyyal-node secrets set {name}`"
            raise ExpressionError(text, position)
        if isinstance(scope.secrets, SampleSecrets):
            return scope.secrets.with_fields(name, fields)
        return scope.secrets[name]

    return run


def current_number(scope: ExpressionScope) -> Value:
    """Return the implicit left operand of a condition such as `> 5`: the current value, unwrapped from
    `value` fields.
    """
    value = scope.current
    while type(value) is dict and "value" in value:
        value = value["value"]
    return value


def field(
    target: Closure, name: str, position: int, hyphenated: tuple[str, str] | None, *, optional: bool
) -> Closure:
    """Build the closure for a field access.

    If the name starts a longer word, `hyphenated` holds that word and its bracket notation, for the error message.
    """

    def run(scope: ExpressionScope) -> Value:
        value = target(scope)
        try:
            return value[name]
        except KeyError, TypeError, IndexError, AttributeError:
            if name == "length" and (isinstance(value, list) or type(value) is str):
                return float(len(value))
            plain = value if isinstance(value, (dict, list)) else operators.to_plain_value(value)
            if type(plain) is dict and name in plain:
                return plain[name]
            if type(value) is Bytes and name in operators.FIELDS_OF_BYTES:
                return operators.FIELDS_OF_BYTES[name](value)
            raise MissingValue(lambda: _no_field(value, name, hyphenated), position) from None

    if not optional:
        return run

    def run_optional(scope: ExpressionScope) -> Value:
        try:
            return run(scope)
        except MissingValue:
            return None

    return run_optional


def _no_field(value: Value, name: str, hyphenated: tuple[str, str] | None = None) -> str:
    if type(value) is dict:
        if hyphenated is not None and hyphenated[0] in value:
            return f"no field {name!r} in the object; the field {hyphenated[0]!r} is written {hyphenated[1]}"
        fields, hint = ", ".join(sorted(map(str, value))[:12]), field_hint(name, value)
        return (
            f"no field {name!r} in the object ({'its fields: ' + fields if fields else 'it has none'}){hint}"
        )
    return f"no field {name!r}: this is {_with_article(operators.kind_name(value))}, not an object"


def _with_article(kind: str) -> str:
    return kind if kind == "null" else ("an " if kind[0] in "aeiou" else "a ") + kind


def element(target: Closure, index: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        value, key = target(scope), index(scope)
        if not isinstance(value, (list, dict, str)):
            value = operators.to_plain_value(value)
        if isinstance(value, list) or type(value) is str:
            at = _index(key, position)
            if -len(value) <= at < len(value):
                return value[at]
            raise MissingValue(
                f"no element {at}: the {operators.kind_name(value)} has {len(value)}", position
            )
        if type(value) is dict:
            if type(key) is not str:
                raise ExpressionError(
                    f"an object key must be a string, got {operators.kind_name(key)}", position
                )
            if key in value:
                return value[key]
            raise MissingValue(lambda: _no_field(value, key), position)
        raise MissingValue(f"{_with_article(operators.kind_name(value))} has no elements", position)

    return run


def _index(key: Value, position: int) -> int:
    if type(key) in (float, int, Int64) and key == key and abs(key) < 1e15 and key == int(key):
        return int(key)
    raise ExpressionError(
        f"an index must be an integer, got {operators.scalar_text(key) or operators.kind_name(key)}", position
    )


def choose(condition: Closure, first: Closure, second: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        chosen = condition(scope)
        if chosen is True:
            return first(scope)
        if chosen is False:
            return second(scope)
        raise ExpressionError(f"? needs true or false before it, got {operators.kind_name(chosen)}", position)

    return run


def coalesce(first: Closure, second: Closure) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        try:
            value = first(scope)
        except MissingValue:
            return second(scope)
        return second(scope) if value is None else value

    return run


def logical(left: Closure, right: Closure, position: int, *, stops_at: bool) -> Closure:
    sign = "||" if stops_at else "&&"

    def run(scope: ExpressionScope) -> Value:
        value = left(scope)
        if value is stops_at:
            return value
        if value is not True and value is not False:
            raise ExpressionError(f"{sign} needs true or false, got {operators.kind_name(value)}", position)
        value = right(scope)
        if value is not True and value is not False:
            raise ExpressionError(f"{sign} needs true or false, got {operators.kind_name(value)}", position)
        return value

    return run


def negation(inner: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        value = inner(scope)
        if value is True:
            return False
        if value is False:
            return True
        raise ExpressionError(f"! needs true or false, got {operators.kind_name(value)}", position)

    return run


def signed(inner: Closure, position: int, *, negative: bool) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        try:
            value = inner(scope)
            if negative:
                return operators.negative(value)
            return value if type(value) is int else operators.number(value, "+")
        except ExpressionError as error:
            raise _with_position(error, position) from None

    return run


def _with_position(error: ExpressionError, position: int) -> ExpressionError:
    return error if error.position is not None else type(error)(error.reason, position)


_OPERATIONS: dict[str, Callable[[Value, Value], Value]] = {
    "+": operators.add,
    "-": operators.subtract,
    "*": operators.multiply,
    "/": operators.divide,
    "%": operators.remainder,
    "**": operators.power,
    "<": operators.less,
    "<=": operators.less_or_equal,
    ">": operators.greater,
    ">=": operators.greater_or_equal,
    "==": operators.equal,
    "!=": lambda left, right: not operators.equal(left, right),
}


def binary(sign: str, left: Closure, right: Closure, position: int, *, is_text: bool) -> Closure:
    """Build the closure for a binary operator.

    With `is_text`, it joins and orders numeric strings and timestamps as text, and "true" is simply unequal to true.
    """
    if sign == "+":
        return _fast_add(left, right, position, is_text=is_text)
    if sign == "*":
        return _fast_multiply(left, right, position)
    if sign == "in":
        return _membership(left, right, position)
    if sign == ">":
        return _fast_greater(left, right, position, is_text=is_text)
    if sign in _FLOAT_COMPARISONS:
        return _fast_compare(sign, left, right, position, is_text=is_text)
    operation = _OPERATIONS[sign]

    def run(scope: ExpressionScope) -> Value:
        first = left(scope)
        second = right(scope)
        try:
            if scope.work_left is not None:
                scope.charge_work(first, second)
            return operation(first, second)
        except ExpressionError as error:
            raise _with_position(error, position) from None

    return run


def _membership(left: Closure, right: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        needle = left(scope)
        haystack = right(scope)
        try:
            if scope.work_left is not None:
                scope.charge_work(needle, haystack)
            if operators.contains(needle, haystack):
                return True
            check_membership(needle, haystack)
        except ExpressionError as error:
            raise _with_position(error, position) from None
        return False

    return run


def _comparison(
    sign: str, position: int, *, is_text: bool
) -> Callable[[Value, Value, ExpressionScope], Value]:
    """Return a function that compares values of any type, and rejects strings that are used as another type."""
    operation = _OPERATIONS[sign]
    is_equality = sign in ("==", "!=")

    def compare(first: Value, second: Value, scope: ExpressionScope) -> Value:
        try:
            if scope.work_left is not None:
                scope.charge_work(first, second)
            if type(first) is str or type(second) is str:
                if is_equality:
                    check_equality(first, second)
                    if not is_text:
                        check_typed_equality(first, second)
                elif not is_text:
                    check_comparison(first, second)
                    check_timestamp_comparison(operation, first, second)
            return operation(first, second)
        except ExpressionError as error:
            raise _with_position(error, position) from None

    return compare


# Comparisons, sums and products of two floats are the body of most filters and maps, so they have their own closures
# (0.25 us less per element than the general one; benchmarks/components/language.py). They skip `charge_work` only for
# `>` and `*`, because all replicas must count the work of a policy key in the same way.


def _fast_greater(left: Closure, right: Closure, position: int, *, is_text: bool) -> Closure:
    compare_any = _comparison(">", position, is_text=is_text)

    def run(scope: ExpressionScope) -> Value:
        first = left(scope)
        second = right(scope)
        if type(first) is float and type(second) is float:
            return first > second
        return compare_any(first, second, scope)

    return run


_FLOAT_COMPARISONS = {
    "<": operator.lt,
    "<=": operator.le,
    ">=": operator.ge,
    "==": operator.eq,
    "!=": operator.ne,
}


def _fast_compare(sign: str, left: Closure, right: Closure, position: int, *, is_text: bool) -> Closure:
    compare, compare_any = _FLOAT_COMPARISONS[sign], _comparison(sign, position, is_text=is_text)
    unchecked = (float, str) if sign in ("==", "!=") else (float,)

    def run(scope: ExpressionScope) -> Value:
        first = left(scope)
        second = right(scope)
        if type(first) is type(second) and type(first) in unchecked and scope.work_left is None:
            return compare(first, second)
        return compare_any(first, second, scope)

    return run


def _fast_add(left: Closure, right: Closure, position: int, *, is_text: bool) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        first = left(scope)
        second = right(scope)
        try:
            if scope.work_left is not None:
                scope.charge_work(first, second)
            if (
                type(first) is float
                and type(second) is float
                and -_EXACT < (total := first + second) < _EXACT
            ):
                return total
            result = operators.add(first, second)
            if not is_text and type(result) is str:
                check_addition(first, second)
        except ExpressionError as error:
            raise _with_position(error, position) from None
        return result

    return run


_EXACT = float(INTEGER_EXACT_MAX)


def _fast_multiply(left: Closure, right: Closure, position: int) -> Closure:
    def run(scope: ExpressionScope) -> Value:
        first = left(scope)
        second = right(scope)
        if type(first) is float and type(second) is float:
            result = first * second
            if -_EXACT < result < _EXACT:
                return result
        try:
            return operators.multiply(first, second)
        except ExpressionError as error:
            raise _with_position(error, position) from None

    return run
