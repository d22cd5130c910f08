"""Evaluates JSONata expressions in a separate process. See `thaiyyal_apart`."""

from __future__ import annotations

import json
import sys
from typing import Any

from jsonata import JException, Jsonata, Utils

sys.setrecursionlimit(10_000)  # One JSONata call uses about ten Python frames.


def _no_value(found: object) -> None:
    raise TypeError("the result contains a function or a regular expression, which JSON cannot hold")


def _with_place(error: JException) -> str:
    at = f" (character {error.location})" if isinstance(error.location, int) and error.location > 0 else ""
    return f"{error.error}: {error}{at}"


def evaluate(expression: str, input: Any, variables: dict[str, Any]) -> str:
    """Return the expression's value as JSON. The library uses None for undefined, and `NULL_VALUE` for null."""
    try:
        parsed = Jsonata(expression)
    except JException as error:
        raise SyntaxError(_with_place(error)) from None
    bound = {name: Utils.NULL_VALUE if value is None else value for name, value in variables.items()}
    try:
        value = parsed.evaluate(input, bound)
    except JException as error:
        raise ValueError(_with_place(error)) from None
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_no_value)
