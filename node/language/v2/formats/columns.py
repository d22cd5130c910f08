"""Infers whether a column holds numbers, booleans or text.

A column is numeric only if every cell is a number. `01067`, `+49301234`, `12E3` and `NaN` make the whole column text.
`12.50` does count as a number, unless the column also has `12.5`. Plain decimal numbers are converted while the table
is read. Decimal commas and exponents are converted at the end, because one cell can make them ambiguous. If a column
turns out to be text after many rows, its earlier cells are restored as text.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from node.language.loading.identifiers import is_version_name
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
_NUMBER_CHARS: Final = re.compile(r"[-0-9][-+0-9.,eE \xa0\u202f]*")
_SCIENTIFIC: Final = re.compile(r"-?(?:[0-9][eE][-+]|(?:0|[1-9][0-9]*)\.[0-9]+[eE][-+]?)[0-9]{1,3}")
"""Matches an exponent with a sign or after a fraction. `12E3` may be an identifier."""
_WITH_DECIMAL_COMMA: Final = re.compile(
    r"(?:-?(?:[1-9][0-9]{0,2}(?:[. \xa0\u202f][0-9]{3})+|[0-9]+)(?:,[0-9]+)?(?:[eE][-+]?[0-9]+)?|null)?"
)
_TO_DECIMAL_POINT: Final = str.maketrans(",", ".", ". \xa0\u202f")
_SURELY_DECIMAL: Final = {
    sign: re.compile(
        rf"[{sign}](?:(?![0-9]{{3}}(?![0-9eE]))|(?<=[0-9]{{4}}.)|(?<=[. \xa0\u202f][0-9]{{3}}.)|(?<![0-9]0.)(?<=0.))"
    )
    for sign in ".,"
}
"""Matches a separator that cannot group thousands, unlike those in `1.234` and `1,234`."""
_PADDED_FRACTION: Final = re.compile(r"\.([0-9]++)(?<=[0-9]0)")


class InferredColumn:
    """Infers the type of one column and converts its cells, block by block.

    `may_have_decimal_commas` is for a table in which `1,50` is a number, and `1.234` may therefore mean 1234.
    """

    __slots__ = ("_earlier", "_may_have_decimal_commas", "is_text", "kind")

    def __init__(self, *, may_have_decimal_commas: bool = False) -> None:
        self._may_have_decimal_commas = may_have_decimal_commas
        self.is_text = False
        self.kind = ""  # number | boolean, or "" while all cells are empty.
        self._earlier: list[str] = []  # The original cells, joined by commas. No cell contains one.

    def values(self, cells: Sequence[str]) -> Sequence[Value]:
        """Convert the next block of cells.

        If `is_text` becomes true, the caller must replace the earlier values with `earlier_cells`.
        """
        joined = ",".join(cells)
        if self.kind != "boolean" and (numbers := _numbers(cells, joined, _number)) is not None:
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

    def finish(self, name: str, values: list[Value]) -> list[Value]:
        """Return the final values of the complete column, given all results of `values` and `texts`."""
        if self.is_text:
            return self._in_other_notation(values) or values
        joined = ",".join(self._earlier)
        if "." in joined and (
            self.has_ambiguous_points(joined.replace(",", "\n")) or _are_versions(name, joined)
        ):
            return list(joined.split(","))
        return values

    def has_ambiguous_points(self, lines: str) -> bool:
        """Return whether the points in these cells, one on each line, may group thousands or start fractions."""
        return (
            self._may_have_decimal_commas
            and "." in lines
            and "," not in lines
            and not _SURELY_DECIMAL["."].search(lines)
        )

    def _in_other_notation(self, cells: Sequence[str]) -> list[Value] | None:
        """Convert a column that has decimal commas or exponents. Return None if it is text, or is ambiguous."""
        if not _NUMBER_CHARS.fullmatch(next((cell for cell in cells if cell not in _NO_VALUE), "")):
            return None
        if self._may_have_decimal_commas and _SURELY_DECIMAL[","].search(lines := "\n".join(cells)):
            if not all(map(_WITH_DECIMAL_COMMA.fullmatch, cells)):
                return None
            cells = lines.translate(_TO_DECIMAL_POINT).split("\n")
        numbers = _numbers(cells, ",".join(cells), _scientific_or_plain)
        return None if numbers is None else list(numbers)

    def texts(self, cells: Sequence[str]) -> Sequence[str]:
        """Return the cells of a text column as plain strings."""
        return cells

    def earlier_cells(self, values: Sequence[Value]) -> Sequence[str]:
        """Return the original text of the cells that were already converted."""
        return ",".join(self._earlier).split(",")


def is_number(cell: str) -> bool:
    """Return whether a cell would be read as a number on its own."""
    return bool(cell) and _number(cell) is not None


def _are_versions(name: str, joined: str) -> bool:
    """Return whether trailing zeros matter, because the column has both `1.10` and `1.1`, or is named `version`."""
    padded = _PADDED_FRACTION.search(joined)
    if padded is None or is_version_name(name):
        return padded is not None
    if not re.search(rf"\.(?![0-9]{{{len(padded[1])}}}(?![0-9]))", joined):
        return False  # All fractions have the same length, as prices do.
    fractions = [cell for cell in set(joined.split(",")) if "." in cell.rstrip("0")[:-1]]
    return len({cell.rstrip("0") for cell in fractions}) < len(fractions)


def _numbers(cells: Sequence[str], joined: str, convert: Callable[[str], Value]) -> Sequence[Value] | None:
    """Convert cells to numbers, or return None if any is not one. `joined` is the cells joined by commas."""
    plain = plain_numbers(cells, joined)
    if plain is not None:
        return plain
    found: list[Value] = []
    for cell in cells:
        value = None if cell == "null" else cell and convert(cell)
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


def _scientific_or_plain(cell: str) -> Value:
    if not _SCIENTIFIC.fullmatch(cell):
        return _number(cell)
    return value if math.isfinite(value := float(cell)) else None


def _number(cell: str) -> Value:
    """Return the number that the cell spells exactly, or None."""
    if len(cell) > DIGITS_MAX or not _NUMBER.fullmatch(cell):
        return None
    if "." not in cell:
        return from_json(int(cell)) if cell != "-0" else None
    value = float(cell)
    return value if scalar_text(abs(value)) == cell.lstrip("-").rstrip("0").rstrip(".") else None
