"""What the cells of a column are: all numbers, all true or false, or all texts.

A column is numbers only when each cell is written as a number is: `01067`, `+49301234`, `1e5` and `NaN` are texts,
and so is every cell beside them. `12.50` is a number, since prices are: texts would be joined where they are to be
added, from the first day on which a price ends in 0. A column that turns out to be texts after a million rows gets
its texts back from the numbers.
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
"""What JSON has beside numbers that are written out."""
_DIGITS_OF_FLOAT: Final = 15  # so many are the same after float64
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?", re.ASCII)
DIGITS_MAX: Final = 4000  # Python reads no longer whole numbers
_NO_VALUE: Final = frozenset({"", "null"})
_BOOLEANS: Final = {"true": True, "false": False, "": "", "null": None}


class InferredColumn:
    """The cells of one column, which come block by block."""

    __slots__ = ("_earlier", "is_text", "kind")

    def __init__(self) -> None:
        self.is_text = False
        self.kind = ""  # number | boolean; "": nothing but empty cells so far
        self._earlier: list[str] = []  # cells as they stood, with commas between; none has a comma

    def values(self, cells: Sequence[str]) -> Sequence[Value]:
        """What the next cells are. When it returns texts, and `is_text` has become true, earlier values were texts too:
        `earlier` has them."""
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
        """The cells that the values before were made of."""
        return ",".join(self._earlier).split(",")


def is_number(cell: str) -> bool:
    """Whether a cell alone would be a number."""
    return bool(cell) and _number(cell) is not None


def _numbers(cells: Sequence[str], joined: str) -> Sequence[Value] | None:
    """The numbers of cells, which `joined` has with commas between; None: not all are written as numbers."""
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
    """The same all at once, by a decoder of JSON: a sixth of the time of `float`. None: one by one tells."""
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
    """The number that is written as the cell stands; None: there is none."""
    if len(cell) > DIGITS_MAX or not _NUMBER.fullmatch(cell):
        return None
    if "." not in cell:
        return from_json(int(cell)) if cell != "-0" else None
    value = float(cell)
    return value if scalar_text(abs(value)) == cell.lstrip("-").rstrip("0").rstrip(".") else None
