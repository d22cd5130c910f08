"""Converts the values of JSON columns.

A part that would change if it were written back is read as the wrapper `{"$json": "<its JSON text>"}`. Writing never
unwraps, because data from another source may have the same shape. An object that reading can produce is ambiguous, so
writing it fails.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final

from thaiyyal_kit.sql.sessions import Refused
from thaiyyal_kit.values import json_text, number

_KEY: Final = "$json"
# The quantifiers are possessive, because backtracking would need over 100 bytes of memory for each character.
_STRING: Final = r'"(?:[^"\\\x00-\x1f]++|\\["\\/bfnrt]|\\u[0-9a-fA-F]{4})*+"'
_WRAPPER: Final = re.compile(rf'\{{"\$json":({_STRING})\}}')
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]{1,17})?")


def load_json(text: str, *, wrap_strings: bool = False) -> Any:
    """Parse a JSON column. Set `wrap_strings` if the database takes every string parameter as JSON text."""
    value = json.loads(text, parse_float=_load_number, parse_int=_load_number)
    if isinstance(value, str) and (wrap_strings or is_json_document(value)):
        return {_KEY: json_text(value)}
    return value


def dump_json(value: Any) -> str:
    """Return the value as JSON text. Raises `Refused` if it contains a wrapper that `load_json` can return."""
    text = json_text(value)
    for wrapper in _WRAPPER.finditer(text):
        inner: str = json.loads(wrapper[1])
        is_long_number = _NUMBER.fullmatch(inner) and isinstance(number(inner), str)
        if is_long_number or (len(wrapper[0]) == len(text) and re.fullmatch(_STRING, inner)):
            raise Refused(
                'a parameter contains {"$json": …}, which may be an object or a value that a query wrapped: to store '
                "the object, pass toJson(value); to copy a JSON column, select it as text",
                "value_refused",
            )
    # An unpaired surrogate has no UTF-8 encoding, but JSON can hold it as an escape sequence.
    return text.encode(errors="backslashreplace").decode()


def is_json_document(text: str) -> bool:
    """Return whether the text is a serialized JSON object or array."""
    if not text.lstrip().startswith(("{", "[")):
        return False
    try:
        json.loads(text, parse_int=str)
    except ValueError, RecursionError:
        return False
    return True


def _load_number(text: str) -> Any:
    value = number(text)
    return {_KEY: text} if isinstance(value, str) else value
