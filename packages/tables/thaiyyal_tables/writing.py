"""Writes rows as Excel or CSV files.

The files do not record when they were created, and strings are not converted to formulas, numbers or links.
"""

from __future__ import annotations

import io
import math
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import cache
from typing import Any, Final

import xlsxwriter
from xlsxwriter.exceptions import XlsxInputError

from node.language.v2.expressions.operators import json_text, scalar_text
from node.language.v2.formats.csv_writing import write_table
from node.language.v2.formats.excel import FILE_TYPE
from node.language.v2.formats.formatting import table_of
from node.language.v2.formats.parsing import named_delimiter
from node.language.values import Bytes, Value, from_json
from thaiyyal import File

cells_max: Final = 2_000_000  # Per file.
sheets_max: Final = 1000
column_chars_max: Final = 60  # The maximum column width.

_ROWS_MAX, _COLUMNS_MAX, _CELL_CHARS_MAX = 1_048_576, 16_384, 32_767  # Excel's limits.
_DAY: Final = re.compile(r"\d{4}-\d\d-\d\d")


class Table:
    """The rows and options of one table to write. Raises ValueError if the input is not a table."""

    def __init__(
        self,
        sheet: str,
        rows: Any,
        columns: Sequence[str] | None = None,
        include_headers: bool = True,
        formats: dict[str, str] | None = None,
    ) -> None:
        # Accept the result of a query step.
        if isinstance(rows, dict) and isinstance(rows.get("rows"), list) and "count" in rows:
            rows, columns = rows["rows"], columns or rows.get("columns")
        self.sheet, self.has_header, self.formats = sheet, include_headers, formats or {}
        self.rows, self.columns = table_of(_value(rows), columns)
        if self.rows and (unknown := self.formats.keys() - set(self.columns)):
            raise ValueError(
                f"formats has {min(unknown)}, and the columns are {', '.join(self.columns[:20])}"
            )


def csv(table: Table, name: str | None, *, delimiter: str, encoding: str, guard_formulas: bool) -> File:
    _check_size([table])
    delimiter = named_delimiter(delimiter or ",")
    if delimiter in '"\r\n\0\ufffd':
        raise ValueError(f"{delimiter!r} cannot separate cells")
    header = table.has_header and bool(table.columns)
    text = write_table(
        table.rows, table.columns, delimiter=delimiter, header=header, guard_formulas=guard_formulas
    )
    try:
        data = text.encode(encoding)
    except LookupError:
        raise ValueError(
            f"there is no encoding {encoding!r}: give one such as utf-8 or windows-1252"
        ) from None
    except UnicodeEncodeError as error:
        line = text.count("\n", 0, error.start) + 1
        raise ValueError(
            f"line {line} has {text[error.start]!r}, which {encoding} cannot encode: use utf-8"
        ) from None
    kind, ending = ("tab-separated-values", "tsv") if delimiter == "\t" else ("csv", "csv")
    return File(
        data, f"text/{kind}; charset={encoding.lower().removesuffix('-sig')}", name or f"table.{ending}"
    )


def excel(tables: Sequence[Table], name: str | None) -> File:
    _check_size(tables)
    file = io.BytesIO()
    book = xlsxwriter.Workbook(file, {"in_memory": True, "remove_timezone": True})
    book.set_properties({"created": datetime(2000, 1, 1, tzinfo=UTC)})
    look = cache(lambda **how: book.add_format(how))
    for table in tables:
        try:
            if re.search(r"[\0-\x1f]", table.sheet):
                raise XlsxInputError("it has a control character")
            sheet = book.add_worksheet(table.sheet)
        except XlsxInputError as error:
            raise ValueError(f"{table.sheet!r} is not a valid sheet name: {error}") from None
        _fill(sheet, table, look)
    book.close()
    return File(file.getvalue(), FILE_TYPE, name or "table.xlsx")


def _check_size(tables: Sequence[Table]) -> None:
    if len(tables) > sheets_max or sum(len(each.rows) * len(each.columns) for each in tables) > cells_max:
        raise ValueError(f"a file is limited to {sheets_max:,} sheets and {cells_max:,} cells: split it")


def _fill(sheet: Any, table: Table, look: Callable[..., Any]) -> None:
    height, width = len(table.rows) + table.has_header, len(table.columns)
    if height > _ROWS_MAX or width > _COLUMNS_MAX:
        raise ValueError(f"Excel holds {_ROWS_MAX} rows and {_COLUMNS_MAX} columns, not {height} and {width}")
    if table.has_header and width:
        sheet.freeze_panes(1, 0)
        sheet.autofilter(0, 0, height - 1, width - 1)
    for column, name in enumerate(table.columns):
        chars = len(name) + 2  # Leave space for the filter button.
        if table.has_header:
            sheet.write_string(0, column, _whole(name), look(bold=True))
        for line, row in enumerate(table.rows, int(table.has_header)):
            if (value := row.get(name)) is not None:
                chars = max(chars, _cell(sheet, (line, column), value, table.formats.get(name, ""), look))
        sheet.set_column(column, column, min(chars + 2, column_chars_max))


def _cell(sheet: Any, at: tuple[int, int], value: Value, shown: str, look: Callable[..., Any]) -> int:
    """Write a cell, and return its approximate width in characters. Excel shows #### if a column is too narrow."""
    text = scalar_text(value)
    text = json_text(value) if text is None else text
    if isinstance(value, str) and "yy" in shown.lower() and _DAY.match(value):
        with suppress(ValueError):
            value = datetime.fromisoformat(value)
    if isinstance(value, datetime) and value.year > 1900:
        shown = shown or "yyyy-mm-dd hh:mm:ss"
        sheet.write_datetime(*at, value, look(num_format=shown))
        return len(shown) + 5 * (shown.count("mmmm") + shown.count("dddd"))
    if isinstance(value, bool):
        sheet.write_boolean(*at, value)
    elif isinstance(value, float) and math.isfinite(value) and not 1e15 <= abs(value) <= 2**53:
        # Without a format, Excel would show such an integer as 1E+11.
        shown = shown or "0" * (value.is_integer() and 1e11 <= abs(value) < 1e15)
        sheet.write_number(*at, _AllDigits(value), look(num_format=shown) if shown else None)
    else:  # Long integers are also written as text, because Excel would lose their last digits.
        sheet.write_string(*at, _whole(text))
    return len(text) + len(shown)


class _AllDigits(float):
    """A float that is formatted with up to 17 significant digits. XlsxWriter would write only 16."""

    def __format__(self, how: str) -> str:
        return repr(self).removesuffix(".0")


def _whole(text: str) -> str:
    if len(text) > _CELL_CHARS_MAX:
        raise ValueError(
            f"a cell of Excel holds {_CELL_CHARS_MAX} characters, and {text[:40]!r}… has {len(text)}"
        )
    return text


def _value(plain: Any) -> Value:
    if isinstance(plain, dict):
        return {name: _value(each) for name, each in plain.items()}
    if isinstance(plain, list):
        return [_value(each) for each in plain]
    if isinstance(plain, bytes):
        return Bytes(bytes(plain), None)
    return plain if isinstance(plain, datetime) else from_json(plain)
