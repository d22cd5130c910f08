"""Recognizes a misspelled name. The rule is narrow, because a match refuses a workflow or fails a step."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from typing import Final

_NAMES_MAX: Final = 1000


def likely_spelling(name: str, names: Iterable[str], chars_min: int) -> str | None:
    """Return the first of `names` from which `name` differs only by a slip of the finger, or None.

    A missing letter counts only in a name of at least `chars_min` characters, because short names are all similar.
    """
    return next(
        (each for each in islice(names, _NAMES_MAX) if each != name and _is_slip(name, each, chars_min)), None
    )


def _is_slip(first: str, second: str, chars_min: int) -> bool:
    """Return whether two names differ in case, by two swapped letters, or by one missing letter.

    A plural, a number, a prefix and a different letter usually make another name: `ids`, `line2`, `_id`, `note`.
    """
    if abs(len(first) - len(second)) > 1:
        return False
    short, long = sorted((first.lower(), second.lower()), key=len)
    at = next((at for at, letter in enumerate(short) if letter != long[at]), len(short))
    if len(short) == len(long):
        return short == long or short[at:] == long[at + 1 : at + 2] + long[at] + long[at + 2 :]
    if short[at:] != long[at + 1 :] or long[at].isdigit() or not long[0].isalpha():
        return False
    return long[at - 1 : at] == long[at] or (len(long) >= chars_min and long[at:] != "s")
