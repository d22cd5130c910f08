"""Reads and writes Excel and CSV files."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import takewhile
from typing import Any, Literal, NotRequired, TypedDict

from node.language.v2.formats.cells import ResultTooLarge
from node.language.v2.formats.tables import TableOptions
from thaiyyal import File, step_type
from thaiyyal_kit.bounds import Room, invalid, result_bytes_max, rows_max, too_large
from thaiyyal_kit.files import what_was_read
from thaiyyal_tables import reading, writing

log = logging.getLogger(__name__)

Kind = Literal[
    "text", "number", "decimal_point", "decimal_comma", "boolean", "date", "day_first", "month_first"
]


class Rows(TypedDict):
    """A table, or a page of it.

    Attributes:
        rows: An object for each row.
        columns: The names in them.
        count: How many rows are here.
        total: How many the table has.
        next: The `after` of the next page; null on the last.
    """

    rows: list[dict[str, Any]]
    columns: list[str]
    count: int
    total: int
    next: str | None


class Named(TypedDict):
    name: str
    hidden: bool


class Sheets(TypedDict):
    sheets: list[Named]


class Sheet(TypedDict):
    """One sheet to write.

    Attributes:
        sheet: Its name.
        rows: An object for each row.
        columns: Which columns, in this order. Without it: all.
        include_headers: Whether the first line has the names.
        formats: How numbers and dates are shown, by the name of their column.
    """

    sheet: str
    rows: list[dict[str, Any]]
    columns: NotRequired[list[str] | None]
    include_headers: NotRequired[bool]
    formats: NotRequired[dict[str, str] | None]


@step_type("tables.read", effect="pure")
def read(
    file: bytes | str | dict[str, Any],
    *,
    sheet: str | None = None,
    header: int | None = None,
    skip: list[int] | None = None,
    types: dict[str, Kind] | None = None,
    delimiter: str | None = None,
    encoding: str | None = None,
    limit: int | None = None,
    after: str | None = None,
) -> Rows:
    """Reads the rows of a workbook (.xlsx, .xls, .ods) or of CSV.

    Args:
        file: Its bytes, the text of CSV, or the result of a step that has read it.
        sheet: The name of the sheet. Without it: the first.
        header: The number of the line with the names, 0 for none. Without it the table tells.
        skip: Numbers of lines that are no rows; -1 is the last.
        types: What a column holds, by its name; `*` is all others.
        delimiter: CSV: what separates cells. Without it the text tells.
        encoding: CSV: that of the bytes. Without it they tell.
        limit: For pages: how many rows one has at most, up to 10,000.
        after: The `next` of the page before.
    """
    room = Room(limit)
    if after and not (after.isdecimal() and len(after) < 10):
        raise invalid("after is not the `next` of a page of a table")
    if (header or 0) < 0:
        raise invalid(f"header is {header}: give the number of a line, or 0 for none")
    limits = (None, None) if limit or after else (rows_max, result_bytes_max)
    needs_pages = too_large("the table", "read it in pages, with limit and after")
    try:
        with _said("the table cannot be read"):
            options = TableOptions(header, skip, types or {}, *limits)
            table = reading.table(_whole(file), options, sheet, delimiter, encoding)
    except ResultTooLarge:
        raise needs_pages from None
    for warning in options.warnings:
        log.warning("Warning: %s", warning)
    start = int(after or 0)
    rows = list(takewhile(room.takes, table[start : start + rows_max]))
    following = str(start + len(rows)) if start + len(rows) < len(table) else None
    if following and not rows:
        raise too_large(f"the page of row {start + 1} alone", "leave its line out with skip")
    if following and not (limit or after):
        raise needs_pages
    columns = list(table[0]) if table else []
    return {"rows": rows, "columns": columns, "count": len(rows), "total": len(table), "next": following}


@step_type("tables.sheets", effect="pure")
def sheets(file: bytes | dict[str, Any]) -> Sheets:
    """Names the sheets of a workbook.

    Args:
        file: Its bytes, or the result of a step that has read it.
    """
    with _said("the workbook cannot be read"), reading.sheets_of(_whole(file)) as found:
        return {"sheets": [{"name": each.title, "hidden": each.sheet_state != "visible"} for each in found]}


@step_type("tables.write", effect="pure")
def write(
    rows: list[dict[str, Any]] | dict[str, Any],
    *,
    output_type: Literal["EXCEL", "CSV", "TSV"] | None = None,
    name: str | None = None,
    columns: list[str] | None = None,
    include_headers: bool = True,
    sheet: str = "Sheet1",
    formats: dict[str, str] | None = None,
    delimiter: str = ",",
    encoding: str = "utf-8",
    guard_formulas: bool = True,
) -> File:
    """Writes rows as a file. The same rows give the same bytes.

    Args:
        rows: An array of objects, or the result of a query.
        output_type: What to write. By default what `name` ends with, else Excel.
        name: That of the file.
        columns: Which columns, in this order. Without it: all.
        include_headers: Whether the first line has the names.
        sheet: Excel: the name of the sheet.
        formats: Excel: how a column is shown, by its name, such as `#,##0.00` or `dd.mm.yyyy`.
        delimiter: CSV: what separates cells.
        encoding: CSV: that of the bytes. Excel recognises `utf-8-sig`.
        guard_formulas: CSV: puts a ' before a text that a spreadsheet would run as a formula.
    """
    kind = output_type or {".csv": "CSV", ".tsv": "TSV"}.get((name or "")[-4:].lower(), "EXCEL")
    with _said("the table cannot be written"):
        table = writing.Table(sheet, rows, columns, include_headers, formats)
        if kind == "EXCEL":
            return writing.excel([table], name)
        between = "\t" if kind == "TSV" else delimiter
        return writing.csv(table, name, delimiter=between, encoding=encoding, guard_formulas=guard_formulas)


@step_type("tables.workbook", effect="pure")
def workbook(*, sheets: list[Sheet], name: str | None = None) -> File:
    """Writes an Excel file with several sheets.

    Args:
        sheets: Each with its name as `sheet`, and its `rows`.
        name: That of the file.
    """
    with _said("the workbook cannot be written"):
        return writing.excel([writing.Table(**each) for each in sheets], name)


def _whole(given: Any) -> Any:
    file = what_was_read(given)
    if file is not given and given["next"] is not None:
        raise ValueError("only a part of its file was read: leave out limit there")
    return file


@contextmanager
def _said(what: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise invalid(f"{what}: {error}") from error
