"""Detects operations that treat a numeric string as text, such as `'12.50' + 1`, and logs warnings about them.

The checks never change a result. They add a message to the set `warnings` of the running step, and the engine logs it
when the step ends. Messages contain neither values nor expressions, because both can hold personal data or secrets.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from itertools import pairwise
from typing import Any, Final

from node.language.values import Int64, Value

chars_max: Final = 200
"""Longer strings are not checked."""
remembered_warnings_max: Final = 1024

HOW_TO_CONVERT: Final = (
    "Convert the string with number(...), after removing any currency symbol or thousands separator"
)
HOW_TO_JOIN: Final = "To join the values on purpose, write join([a, b])."
JOINED: Final = f"+ joined a numeric string as text instead of adding it. {HOW_TO_CONVERT}. {HOW_TO_JOIN}"
ORDERED: Final = f"numeric strings were ordered alphabetically, not by their value. {HOW_TO_CONVERT}."
UNEQUAL: Final = f"a numeric string was compared with a number, which is never equal to it. {HOW_TO_CONVERT}."

_NUMERIC: Final = re.compile(
    r"""[ ]*(?P<minus>-?)(?:[$€£¥₹]\s?)?
    (?!0[0-9])  # A leading zero indicates a code, such as a postal code.
    (?:(?P<point>(?:[0-9]+|[0-9]{1,3}(?:,[0-9]{3})+)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]{1,3})?)
      |(?P<comma>(?:[0-9]+|[0-9]{1,3}(?:\.[0-9]{3})+),[0-9]{1,2}))
    (?:\s?[$€£¥₹])?\Z""",
    re.VERBOSE,
)
_FIRST_CHARACTERS: Final = frozenset("0123456789 -$€£¥₹")  # This test is much faster than the pattern.
_NUMBERS: Final = frozenset({float, int, Int64})
_log = logging.getLogger("workflow.step")


def numeric_value(value: Value) -> Decimal | None:
    """Return the number in a string such as `12.50`, `$1,200.00` or `12,50 €`, and None for any other value."""
    if type(value) is not str or value[:1] not in _FIRST_CHARACTERS or len(value) > chars_max:
        return None
    if (found := _NUMERIC.match(value)) is None:
        return None
    if found["point"]:
        return Decimal(found["minus"] + found["point"].replace(",", ""))
    return Decimal(found["minus"] + found["comma"].replace(".", "").replace(",", "."))


def check_addition(warnings: set[str], left: Value, right: Value) -> None:
    """Warn about a numeric string and a number, and about two numeric strings unless both are plain digits."""
    if type(left) in _NUMBERS or type(right) in _NUMBERS:
        if JOINED not in warnings and numeric_value(left if type(left) is str else right) is not None:
            warnings.add(JOINED)
    elif (
        numeric_value(left) is not None
        and numeric_value(right) is not None
        and not (left + right).isdigit()  # People join a year and a month on purpose.
    ):
        warnings.add(JOINED)


def check_equality(warnings: set[str], left: Value, right: Value) -> None:
    """Warn if a string and a number would be equal after a conversion."""
    text, number = (left, right) if type(left) is str else (right, left)
    if type(number) in _NUMBERS and (value := numeric_value(text)) is not None:
        converted = float(value) if type(number) is float else value
        if converted == number:
            warnings.add(UNEQUAL)


def check_membership(warnings: set[str], needle: Value, haystack: Value) -> None:
    """Warn if an array has an element that would be equal to the value after a conversion."""
    if not isinstance(haystack, list) or UNEQUAL in warnings:
        return
    if type(needle) in _NUMBERS or numeric_value(needle) is not None:
        for item in haystack:
            if (type(item) is str) is not (type(needle) is str):
                check_equality(warnings, needle, item)


def check_comparison(warnings: set[str], left: Value, right: Value) -> None:
    """Warn if the alphabetical order of two numeric strings differs from the order of their values."""
    if (
        (first := numeric_value(left)) is not None
        and (second := numeric_value(right)) is not None
        and (first < second, first == second) != (left < right, left == right)
    ):
        warnings.add(ORDERED)


def check_sort_keys(warnings: set[str], keys: Sequence[Value]) -> None:
    """Warn if the keys are numeric strings, and sorting them by value would give another order."""
    values = _numeric_values(keys)
    if any(values[first] > values[second] for first, second in pairwise(sorted(values))):
        warnings.add(ORDERED)


def _numeric_values(items: Sequence[Value]) -> dict[str, Decimal]:
    """Map each string to its number. The result is empty unless every item is a numeric string, null or empty."""
    values: dict[str, Decimal] = {}
    for item in items:
        if item is not None and item != "":
            if (value := numeric_value(item)) is None:
                return {}
            values[item] = value
    return values


OPERATOR_CHECKS: Final[Mapping[str, Callable[[set[str], Value, Value], None]]] = {
    "+": check_addition,
    "in": check_membership,
    **dict.fromkeys(("==", "!="), check_equality),
    **dict.fromkeys(("<", "<=", ">", ">="), check_comparison),
}


def _checked_sort(
    warnings: set[str], sort: Callable[..., Value], items: Value, key: Any = None, *order: Value
) -> Value:
    keys: list[Value] = []

    def recorded_key(item: Value) -> Value:
        keys.append(key(item))
        return keys[-1]

    result = sort(items, None if key is None else recorded_key, *order)
    check_sort_keys(warnings, result if key is None else keys)
    return result


def _checked_extreme(choose: Callable[..., Decimal]) -> Callable[..., Value]:
    def run(warnings: set[str], function: Callable[..., Value], *arguments: Value) -> Value:
        result = function(*arguments)
        items = arguments[0] if len(arguments) == 1 else arguments
        if type(result) is str and isinstance(items, list | tuple):
            values = _numeric_values(items)
            if result in values and values[result] != choose(values.values()):
                warnings.add(ORDERED)
        return result

    return run


def _checked_search(
    warnings: set[str], search: Callable[..., Value], haystack: Value, needle: Value
) -> Value:
    result = search(haystack, needle)
    if result is False or result == -1:
        check_membership(warnings, needle, haystack)
    return result


CHECKED_FUNCTIONS: Final[Mapping[str, Callable[..., Value]]] = {
    "sort": _checked_sort,
    "min": _checked_extreme(min),
    "max": _checked_extreme(max),
    **dict.fromkeys(("contains", "includes", "indexOf"), _checked_search),
}
"""Each wrapper takes the set of warnings, the function and its arguments, and returns the function's result."""


def log_warnings(execution_id: str, step_id: str, warnings: set[str]) -> None:
    """Write the warnings to the step's log, and clear the set."""
    for message in sorted(warnings):
        _log_once(execution_id, step_id, message)
    warnings.clear()


@lru_cache(maxsize=remembered_warnings_max)
def _log_once(execution_id: str, step_id: str, message: str) -> None:
    """Log a warning. The cache stops this process from repeating it for every item of a loop."""
    fields = {"event": "step.log", "execution_id": execution_id, "step_id": step_id}
    _log.warning("Warning: in step %r, %s", step_id, message, extra=fields)
