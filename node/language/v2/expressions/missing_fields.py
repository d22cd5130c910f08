"""Describes a field that an object lacks, and finds the fields that no row of an array has."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from itertools import islice
from typing import Final

from node.language.values import Value

_NAMES_MAX: Final = 1000
_ROWS_MAX: Final = 100
"""A hint considers the fields of this many rows."""
_CHARS_MAX: Final = 100


def field_hint(name: str, fields: Iterable[str]) -> str:
    """Return "; did you mean …?" for the field that is most similar to the name, or "" if none is similar."""
    known = {each.lower(): each for each in map(str, islice(fields, _NAMES_MAX)) if len(each) <= _CHARS_MAX}
    found = get_close_matches(name[:_CHARS_MAX].lower(), known, n=1, cutoff=0.7)
    return f"; did you mean {known[found[0]]!r}?" if found else ""


def absent_field_problem(rows: Sequence[Value], names: Iterable[str]) -> str | None:
    """Describe the first of the named fields that no row has. Return None if there is none, or there are no rows."""
    for name in names if rows else ():
        if not any(type(row) is not dict or name in row for row in rows):
            fields = dict.fromkeys(field for row in rows[:_ROWS_MAX] for field in row)
            listed = ", ".join([field[:_CHARS_MAX] for field in islice(fields, 12)]) or "none"
            hint = field_hint(name, fields) or f" (the fields are: {listed})."
            return f"no row has the field {name[:_CHARS_MAX]!r}{hint}"
    return None
