"""Finds the numbers in a text that lose digits when they are read as floats.

A float with many digits shows that it may be rounded. But `1.000000000000000001` becomes `1.0`, so only the text shows
that it was rounded. A node refuses both kinds for a `Decimal` (node/language/rounded_numbers.py).
"""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Final

decimal_digits_max: Final = 15
"""The number of significant digits that a float always preserves."""
_DIGITS: Final = bytes(ord("0") if chr(byte) in "0123456789." else byte for byte in range(256))
_MANY_DIGITS: Final = b"0" * 17
_NUMBER: Final = re.compile(rb"[0-9.]+(?:[eE][-+]?[0-9]{1,9})?")


def may_be_rounded(number: float) -> bool:
    """Return whether a float has so many digits that it may differ from the JSON number that it was read from."""
    if number % 1 == 0:
        return abs(number) > 2**53
    return float(f"{number:.{decimal_digits_max}g}") != number


def _loses_digits(digits: str) -> bool:
    """Return whether a number with a fraction or an exponent becomes a float that does not show its rounding."""
    try:
        number = float(digits)
        return not (may_be_rounded(number) or Decimal(digits) == Decimal(repr(number)))
    except ValueError, ArithmeticError:
        return False


def rounded_numbers(text: bytes) -> frozenset[float]:
    """Return the absolute values of the numbers in a JSON or YAML text that become floats with few digits."""
    found, runs, end = set(), text.translate(_DIGITS), 0
    while (start := runs.find(_MANY_DIGITS, end)) >= 0 and (number := _NUMBER.match(text, start)):
        end = number.end()
        is_string = text[end : end + 1] in (b'"', b"'", b"\\")
        if not (is_string or number[0].isdigit()) and _loses_digits(number[0].decode()):
            found.add(float(number[0]))
    return frozenset(found)
