"""Reads and writes Excel files (.xlsx) with openpyxl, from the extra `thaiyyal-node[excel]`.

Excel cells have their own types, so a text cell such as `00123` stays text. Dates become strings such as 2026-01-31.
"""

from __future__ import annotations

import io
import zipfile
from collections.abc import Iterable, Iterator, Sequence
from datetime import date, datetime, time, timedelta
from itertools import islice
from typing import Any, Final

from node.language.steps.base import StepFailed
from node.language.v2.expressions.operators import json_text, scalar_text
from node.language.v2.formats.columns import InferredColumn
from node.language.v2.formats.table_storage import ColumnarTable
from node.language.v2.formats.tables import (
    NAMES_ABOVE_MAX,
    CellRow,
    InvalidTable,
    ParsedRowBlock,
    RowBlock,
    TableOptions,
    read_rows,
)
from node.language.values import Bytes, Value, from_json

FILE_TYPE: Final = "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"
# The declared uncompressed size. This guards against zip bombs.
unpacked_bytes_max: Final = 512 * 1024 * 1024
_ROWS_MAX, _COLUMNS_MAX, _CELL_CHARS_MAX = 1_048_576, 16_384, 32_767  # Excel's limits.
_ZIP_MAGIC: Final = b"PK\x03\x04"
_XLS_MAGIC: Final = b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1"
_BLOCK_ROWS: Final = 1000


def is_excel(file: Bytes) -> bool:
    """Return whether the bytes look like a workbook, including the old .xls format."""
    return file.data.startswith((_ZIP_MAGIC, _XLS_MAGIC))


def _openpyxl() -> Any:
    try:
        import openpyxl
    except ImportError:
        text = (
            "Excel files need openpyxl on the nodes that run this step: "
            "thaiyyal-node self python -m pip install 'thaiyyal-node[excel]'"
        )
        raise StepFailed(text, code="excel_missing") from None
    return openpyxl


# --- reading --------------------------------------------------------------------------------------------------


class _Cell(str):
    """The text of a non-text Excel cell, with its typed value."""

    __slots__ = ("value",)
    value: Value


class _ExcelColumn(InferredColumn):
    """A column whose type comes from the types of its Excel cells."""

    __slots__ = ()

    def values(self, cells: Sequence[str]) -> Sequence[Value]:
        kinds = {type(cell.value) if type(cell) is _Cell else str for cell in cells if cell}
        kind = (
            ""
            if not kinds
            else "boolean"
            if kinds == {bool}
            else "number"
            if kinds <= {float, int}
            else "text"
        )
        if kind == "text" or (kind and self.kind and kind != self.kind):
            self.is_text = True
            return self.texts(cells)
        self.kind = kind or self.kind
        return [cell.value if type(cell) is _Cell else "" for cell in cells]

    def finish(self, name: str, values: list[Value]) -> list[Value]:
        return values

    def texts(self, cells: Sequence[str]) -> Sequence[str]:
        return list(map(str, cells))

    def earlier_cells(self, values: Sequence[Value]) -> Sequence[str]:
        return [scalar_text(value) or "" for value in values]


class _Sheet:
    """Provides the rows of a worksheet to `tables.py`."""

    between = ""

    def __init__(self, sheet: Any, first_row: int) -> None:
        self._sheet = sheet
        self._first_row = first_row

    def blocks(self) -> Iterator[tuple[int, RowBlock]]:
        """Yield blocks of rows, padded to the widest row so far, because files omit trailing empty cells."""
        width = 0
        rows, at = iter(self._sheet.iter_rows(min_row=self._first_row, values_only=True)), self._first_row
        while block := [list(map(_cell, row)) for row in islice(rows, _BLOCK_ROWS)]:
            width = max(width, *map(len, block))
            yield at, ParsedRowBlock(row + [""] * (width - len(row)) for row in block)
            at += len(block)

    def lines(self, at: int, rows: Sequence[CellRow]) -> Iterable[int]:
        return range(at, at + len(rows))

    def column(self) -> InferredColumn:
        return _ExcelColumn()


def _cell(value: Any) -> str:
    if value is None:
        return ""
    if type(value) is str:
        return value
    if isinstance(value, datetime):
        return value.date().isoformat() if value.time() == time() else value.isoformat()
    if isinstance(value, (date, time, timedelta)):
        return str(value)
    known = from_json(value)
    cell = _Cell(scalar_text(known) or "")
    cell.value = known
    return cell


def read_excel(file: Bytes, options: TableOptions, sheet: str | None) -> list[dict[str, Value]]:
    """Read the named sheet, or else the first visible one.

    Raises `InvalidTable`, or `StepFailed` if openpyxl is not installed.
    """
    if file.data.startswith(_XLS_MAGIC):
        raise InvalidTable("the file has the old .xls format: save it as .xlsx")
    openpyxl = _openpyxl()
    try:
        with zipfile.ZipFile(io.BytesIO(file.data)) as parts:
            unpacked = sum(part.file_size for part in parts.infolist())
        if unpacked > unpacked_bytes_max:
            raise InvalidTable(
                f"the file is {unpacked} bytes when uncompressed, over the limit of {unpacked_bytes_max}"
            )
        book = openpyxl.load_workbook(io.BytesIO(file.data), read_only=True, data_only=True)
    except (zipfile.BadZipFile, KeyError, ValueError, TypeError) as error:
        raise (
            error if isinstance(error, InvalidTable) else InvalidTable(f"it is not an Excel file: {error}")
        ) from None
    try:
        return list(read_sheet(book.worksheets, options, sheet))
    finally:
        book.close()


def read_sheet(sheets: Sequence[Any], options: TableOptions, sheet: str | None) -> ColumnarTable:
    """Read a table from openpyxl worksheets, or compatible ones from the `tables` package. Raises `InvalidTable`."""
    visible = [one for one in sheets if one.sheet_state == "visible"] or sheets
    found = [one for one in sheets if one.title == sheet] if sheet is not None else visible[:1]
    if not found:
        names = ", ".join(repr(one.title) for one in sheets[:20])
        raise InvalidTable(f"there is no sheet {sheet!r}; there are {names or 'none'}")
    found[0].reset_dimensions()  # The dimensions that files declare are often wrong.
    table = read_rows(_Sheet(found[0], options.header or 1), options)
    if sheet is None and (not table or len(table[0]) < 2):
        _check_other_sheets(found[0], visible[1:])
    return table


def _check_other_sheets(first: Any, others: Sequence[Any]) -> None:
    """Raise `InvalidTable` if another sheet has several columns, given that the first has at most one."""
    for other in others:
        other.reset_dimensions()
        rows = other.iter_rows(max_row=NAMES_ABOVE_MAX, values_only=True)
        if any(sum(cell is not None for cell in row) > 1 for row in rows):
            raise InvalidTable(
                f"the first sheet, {first.title!r}, has no table with several columns, but {other.title!r} does: "
                f'choose a sheet, as in "sheet": "{other.title}"'
            )


# --- writing --------------------------------------------------------------------------------------------------


def write_excel(
    rows: Sequence[dict[str, Value]], columns: Sequence[str], *, header: bool, sheet: str | None
) -> Bytes:
    """Write a workbook with one sheet. Strings stay text even if they look like formulas. Raises `ValueError`."""
    openpyxl = _openpyxl()
    from openpyxl.cell import WriteOnlyCell
    from openpyxl.utils.exceptions import IllegalCharacterError

    if len(rows) + header > _ROWS_MAX or len(columns) > _COLUMNS_MAX:
        raise ValueError(
            f"Excel holds {_ROWS_MAX} rows and {_COLUMNS_MAX} columns, not {len(rows)} and {len(columns)}"
        )

    book = openpyxl.Workbook(write_only=True)
    page = book.create_sheet(sheet or "Sheet1")

    def to_cell(value: Value) -> Any:
        if value is None or type(value) is bool or (type(value) is float and value - value == 0.0):
            return int(value) if type(value) is float and value.is_integer() and abs(value) < 1e15 else value
        text = scalar_text(value)  # Big integers become text too, or Excel would lose digits.
        text = json_text(value) if text is None else text
        if len(text) > _CELL_CHARS_MAX:
            raise ValueError(
                f"a cell of Excel holds {_CELL_CHARS_MAX} characters, and {text[:40]!r}… has {len(text)}"
            )
        try:
            cell = WriteOnlyCell(page, text)
        except IllegalCharacterError:
            raise ValueError(f"{text[:40]!r} contains a character that Excel does not allow") from None
        cell.data_type = "s"
        return cell

    # Convert all cells before adding any, because an abandoned workbook leaves temporary files.
    cells = [list(map(to_cell, columns))] if header else []
    cells += [[to_cell(row.get(name)) for name in columns] for row in rows]
    for line in cells:
        page.append(line)
    file = io.BytesIO()
    book.save(file)
    return Bytes(file.getvalue(), FILE_TYPE)
