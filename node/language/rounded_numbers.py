"""Finds the JSON numbers that a `Decimal` would receive rounded, because the engine reads them as floats.

A float with many digits shows that it may be rounded, and `DeclaredTypes.mismatch` refuses it. But
`1.000000000000000001` becomes `1.0`, so only the text of a request shows that it was rounded.
"""

from __future__ import annotations

import math
from decimal import Decimal
from typing import Final

import msgspec

from node.language.declared_types import SEND_A_STRING, DeclaredTypes, may_be_rounded, steps_max
from node.language.definition import ValidationIssue
from node.language.inputs import type_problems
from node.language.values import Value, from_json

text_bytes_max: Final = 8 * 1024 * 1024
"""A longer text is not searched."""
_DIGITS: Final = bytes(ord("0") if chr(byte) in "0123456789." else byte for byte in range(256))
_MANY_DIGITS: Final = b"0" * 17


def with_visible_rounding(text: bytes) -> Value | None:
    """Decode JSON, with a float of many digits for each number that is rounded to few. Return None if there is none."""
    if len(text) > text_bytes_max or _MANY_DIGITS not in text.translate(_DIGITS):
        return None
    is_rounded = False

    def read(digits: str) -> float:
        nonlocal is_rounded
        number = float(digits)
        if may_be_rounded(number) or Decimal(digits) == Decimal(repr(number)):
            return number
        is_rounded = True
        return math.pi

    try:
        data = msgspec.json.Decoder(float_hook=read).decode(text)
        return from_json(data, from_caller=True) if is_rounded else None
    except (ValueError, ArithmeticError, RecursionError):  # The request itself reports this.
        return None


def rounded_decimal(types: DeclaredTypes, signal: str | None, value: Value) -> ValidationIssue | None:
    """Find a rounded decimal in a result of `with_visible_rounding`: a payload of `signal`, or else the inputs."""
    found: list[ValidationIssue] = []
    if signal is None:
        found = type_problems(types, value, steps_max) if type(value) is dict else []
    elif (schema := types.of_signal(signal)) is not None and (mismatch := types.mismatch(schema, value)):
        found = [ValidationIssue(f"payload{mismatch.path}", f"payload{mismatch.path} {mismatch.text}")]
    return next((each for each in found if SEND_A_STRING in each.message), None)
