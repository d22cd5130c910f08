"""Detects table rows that are not records: units below the header, and totals at the end.

A totals row would double a column's sum, and a unit would turn a numeric column into text. Such rows are recognized
mainly by lacking cells that every record has.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from typing import Final

from node.language.v2.expressions.operators import scalar_text
from node.language.v2.formats.cells import InvalidCell
from node.language.v2.formats.columns import is_number
from node.language.v2.formats.table_storage import ColumnarTable
from node.language.v2.formats.typed_columns import OTHER_COLUMNS, convert_column
from node.language.values import Value

_SAMPLE_ROWS: Final = 100
"""The number of rows below the first that are sampled to determine a column's content."""
_EMPTY_CELLS: Final = ("", None, "-", "–", "—")
_UNIT: Final = re.compile(r"[^0-9\r\n]{1,20}[23]?")
_NOT_KNOWN: Final = frozenset({"n/a", "na", "nan", "null", "none", "?", "true", "false"})
_TOTAL: Final = re.compile(
    r"(?:(?:grand|sub)[ -]?)?totals?|sum|summen?|gesamt(?:summe|betrag)?|insgesamt|totale?s?|totaal|sommes?|suma"
    r"|soma|razem|รวม(?:ทั้งหมด|ทั้งสิ้น)?|ยอดรวม(?:ทั้งหมด|ทั้งสิ้น)?|合計|合计|总计|總計"
)


def units_below_header(table: Sequence[Mapping[str, Value]], types: Mapping[str, str]) -> dict[str, str]:
    """Return the first row's cells if they are units above numeric columns, else {}. `types` has the
    declared types.
    """
    found: dict[str, str] = {}
    first, *records = table[: 1 + _SAMPLE_ROWS]
    for name, value in first.items() if records else ():
        cells = [row[name] for row in records if row[name] not in _EMPTY_CELLS]
        is_over_numbers = (
            bool(cells)
            and all(map(_is_number, cells))
            and types.get(name, types.get(OTHER_COLUMNS)) != "text"
        )
        if value in _EMPTY_CELLS and not (value and is_over_numbers):
            continue
        if (
            not is_over_numbers
            or type(value) is not str
            or not _UNIT.fullmatch(value)
            or value.lower() in _NOT_KNOWN
        ):
            return {}
        found[name] = value
    lacks_a_cell = any(
        first[name] in ("", None) and value not in _EMPTY_CELLS
        for record in records[:1]
        for name, value in record.items()
    )
    is_row_of_units = len(found) > 1 and (
        len(records) > 1 or all(unit in _EMPTY_CELLS for unit in found.values())
    )
    return found if lacks_a_cell or is_row_of_units else {}


def total_at_end(table: ColumnarTable) -> str:
    """Return the label of the last row if it holds the totals of the rows above, else ""."""
    last = table[-1]
    label = next((value for value in last.values() if value not in _EMPTY_CELLS), None)
    if len(table) < 2 or type(label) is not str or not _TOTAL.fullmatch(label.strip(" :=").casefold()):
        return ""
    above = table[:-1].columns
    lacks_a_cell = any(
        value in _EMPTY_CELLS and all(cell not in _EMPTY_CELLS for cell in above[name])
        for name, value in last.items()
    )
    return label if lacks_a_cell or any(_is_sum(value, above[name]) for name, value in last.items()) else ""


def _is_number(value: Value) -> bool:
    return type(value) in (float, int) or (isinstance(value, str) and is_number(value.replace(",", ".")))


def _text(value: Value) -> str:
    return str(value) if isinstance(value, str) else scalar_text(value) or ""


def _is_sum(value: Value, above: Sequence[Value]) -> bool:
    try:
        *numbers, total = convert_column("number", list(map(_text, (*above, value))))
    except InvalidCell:
        return False
    numbers = [number for number in numbers if number is not None]
    return total is not None and len(numbers) > 1 and math.isclose(math.fsum(numbers), total, abs_tol=0.01)
