"""Validates and sums the amounts of `ctx.meter`. Runners, package hosts and tests share this code."""

from __future__ import annotations

import re
import threading
from decimal import Decimal
from numbers import Real
from typing import Final

from thaiyyal.step_types import StepFailed

NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,39}")
meters_max: Final = 8
"""The most meter names that one attempt may use."""
amount_max: Final = 1e15
"""The largest total of one meter in one attempt. Floats represent integers exactly in this range."""

_lock: Final = threading.Lock()  # a step may meter from several threads


def add_metered(sums: dict[str, float], name: object, amount: object) -> float:
    """Add an amount to an attempt's totals, and return it. Invalid input raises `StepFailed` and adds nothing."""
    if not isinstance(name, str) or not NAME.fullmatch(name):
        given = repr(name[:60]) if isinstance(name, str) else f"a value of type {type(name).__name__}"
        raise _meter_error(
            f"{given} is not a valid meter name; use up to 40 lowercase letters, digits and _, such as 'llm_tokens'"
        )
    name = str.__str__(name)  # converts a string enum to its value
    if isinstance(amount, bool) or not isinstance(amount, Real | Decimal):
        raise _meter_error(
            f"the amount of {name} must be a number, not a value of type {type(amount).__name__}"
        )
    try:
        number = float(amount)
    except OverflowError, ValueError:
        number = float("nan")
    with _lock:
        total = sums.get(name, 0.0) + number
        if not (number >= 0 and total <= amount_max):
            raise _meter_error(
                f"the amount of {name}, and its total in one attempt, must be from 0 to {amount_max:g}"
            )
        if name not in sums and len(sums) >= meters_max:
            raise _meter_error(
                f"cannot add the meter {name}: an attempt can have at most {meters_max} meters ({', '.join(sums)})"
            )
        sums[name] = total
    return number


def _meter_error(text: str) -> StepFailed:
    return StepFailed(f"ctx.meter: {text}", code="meter_invalid", retryable=False)
