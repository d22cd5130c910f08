"""Infers whether a column holds numbers, booleans or text.

A column is numeric only if every cell is a plain decimal number. `01067`, `+49301234`, `1e5` and `NaN` make the whole
column text. `12.50` does count as a number. Otherwise, the first price that ends in 0 would turn additions into
concatenations. If a column turns out to be text after many rows, its earlier cells are restored as text.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from node.language.v2.expressions.operators import scalar_text
from node.language.values import Value, from_json

_FLOATS: Final = msgspec.json.Decoder(list[float])
_NO_PLAIN_NUMBERS: Final = ("e", "E", "-0,", " ", "\t", "\n", "\r")
"""Substrings that a JSON array of numbers may contain, but plain decimal numbers may not."""
_DIGITS_OF_FLOAT: Final = 15  # This many digits always survive conversion to float64.
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?", re.ASCII)
DIGITS_MAX: Final = 4000  # Python cannot parse much longer integers.
_NO_VALUE: Final = frozenset({"", "null"})
_BOOLEANS: Final = {"true": True, "false": False, "": "", "null": None}


class InferredColumn:
    """Infers the type of one column and converts its cells, block by block."""

    __slots__ = ("_earlier", "is_text", "kind")

    def __init__(self) -> None:
        self.is_text = False
        self.kind = ""  # number | boolean, or "" while all cells are empty.
        self._earlier: list[str] = []  # The original cells, joined by commas. No cell contains one.

    def values(self, cells: Sequence[str]) -> Sequence[Value]:
        """Convert the next block of cells.

        If `is_text` becomes true, the caller must replace the earlier values with `earlier_cells`.
        """
        joined = ",".join(cells)
        if self.kind != "boolean" and (numbers := _numbers(cells, joined)) is not None:
            if not self.kind and not _NO_VALUE.issuperset(cells):
                self.kind = "number"
            self._earlier.append(joined)
            return numbers
        if self.kind != "number" and _BOOLEANS.keys() >= set(cells):
            self.kind = "boolean"
            self._earlier.append(joined)
            return [_BOOLEANS[cell] for cell in cells]
        self.is_text = True
        return cells

    def texts(self, cells: Sequence[str]) -> Sequence[str]:
        """Return the cells of a text column as plain strings."""
        return cells

    def earlier_cells(self, values: Sequence[Value]) -> Sequence[str]:
        """Return the original text of the cells that were already converted."""
        return ",".join(self._earlier).split(",")


def is_number(cell: str) -> bool:
    """Return whether a cell would be read as a number on its own."""
    return bool(cell) and _number(cell) is not None


def _numbers(cells: Sequence[str], joined: str) -> Sequence[Value] | None:
    """Convert cells to numbers, or return None if any is not one. `joined` is the cells joined by commas."""
    plain = plain_numbers(cells, joined)
    if plain is not None:
        return plain
    found: list[Value] = []
    for cell in cells:
        value = None if cell == "null" else cell and _number(cell)
        if value is None and cell != "null":
            return None
        found.append(value)
    return found


def plain_numbers(cells: Sequence[str], joined: str) -> Sequence[Value] | None:
    """Convert all cells at once with a JSON decoder, which is six times faster than `float`.

    Returns None if the cells must be checked individually.
    """
    filled = cells
    if "" in cells:
        filled = [cell for cell in cells if cell]
        joined = ",".join(filled)
    if not filled:
        return cells
    if any(other in joined for other in _NO_PLAIN_NUMBERS) or joined.endswith("-0"):
        return None
    try:
        numbers = _FLOATS.decode(f"[{joined}]")
    except msgspec.MsgspecError:
        return None
    is_exact = max(map(len, filled)) <= _DIGITS_OF_FLOAT or list(map(repr, numbers)) == list(filled)
    if not is_exact or len(numbers) != len(filled):
        return None
    found = iter(numbers)
    return numbers if filled is cells else [cell and next(found) for cell in cells]


def _number(cell: str) -> Value:
    """Return the number that the cell spells exactly, or None."""
    if len(cell) > DIGITS_MAX or not _NUMBER.fullmatch(cell):
        return None
    if "." not in cell:
        return from_json(int(cell)) if cell != "-0" else None
    value = float(cell)
    return value if scalar_text(abs(value)) == cell.lstrip("-").rstrip("0").rstrip(".") else None
