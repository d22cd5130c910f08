"""Rejects comparisons that would treat a boolean or a date in a string as text, such as `"true" == true`.

Each check raises `ExpressionError`. Messages contain no values, because those can be personal data or secrets.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from datetime import datetime
from itertools import pairwise
from typing import Final

from node.language.v2.expressions.scope import reject_mistake
from node.language.values import Value

_DATE: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}(?:[Tt ][0-9]{2}:|\Z)")
_COMPARES_BOOLEAN: Final = (
    'cannot compare a boolean with the string "true" or "false"; '
    'write lower(string(…)) == "true", which accepts both'
)
_COMPARES_DATE: Final = "cannot compare a date with a string; convert the string with parseDate(…)"
_ORDERS_TIMESTAMPS: Final = (
    "these timestamps differ in offset or precision, so their alphabetical order is not their order in time; "
    "convert each with parseDate(…)"
)


def is_boolean_text(value: Value) -> bool:
    """Return whether the value is the string `true` or `false`, in any case."""
    return type(value) is str and len(value) <= 5 and value.lower() in ("true", "false")


def _mismatch(value: Value, text: Value) -> str:
    """Return the error for a boolean or date that is compared with a string of its kind, or ""."""
    if type(value) is bool:
        return _COMPARES_BOOLEAN if is_boolean_text(text) else ""
    return _COMPARES_DATE if type(value) is datetime and type(text) is str and _DATE.match(text) else ""


def check_typed_equality(left: Value, right: Value) -> None:
    """Reject the comparison of a boolean or date with a string that spells one, because they are never equal."""
    if message := _mismatch(left, right) or _mismatch(right, left):
        reject_mistake(message)


def check_typed_membership(needle: Value, haystack: Sequence[Value]) -> None:
    """Reject a failed search in an array that has no element of the needle's type. `x in [true, "true"]` is valid."""
    if type(needle) in (str, bool, datetime) and type(needle) not in map(type, haystack):
        for item in haystack:
            check_typed_equality(needle, item)


def _instant(value: Value) -> datetime | None:
    """Return the time that a timestamp with an offset stands for, or None for any other value."""
    if type(value) is not str or value[4:5] != "-" or not _DATE.match(value):
        return None
    try:
        instant = datetime.fromisoformat(value[:100].upper())
    except ValueError:
        return None
    return None if instant.tzinfo is None else instant


def _notation(text: str) -> tuple[int, str, str]:
    """Return the length, separator and offset of a timestamp. If these are equal, alphabetical order is right."""
    return len(text), text[10:11], "Z" if text.endswith("Z") else text[-6:]


def check_timestamp_comparison(compare: Callable[[Value, Value], Value], left: Value, right: Value) -> None:
    """Reject the ordering of two timestamps if their text gives another result than their times."""
    if (
        (first := _instant(left))
        and (second := _instant(right))
        and _notation(left) != _notation(right)
        and compare(left, right) != compare(first, second)
    ):
        reject_mistake(_ORDERS_TIMESTAMPS)


def check_timestamp_keys(texts: Sequence[str]) -> None:
    """Reject sort keys that are timestamps, if their alphabetical order is not their order in time."""
    if not texts or _instant(texts[0]) is None or len(set(map(_notation, texts))) == 1:
        return
    instants = filter(None, map(_instant, sorted(texts)))
    if any(earlier > later for earlier, later in pairwise(instants)):
        reject_mistake(_ORDERS_TIMESTAMPS)
