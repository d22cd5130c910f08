"""Reads and writes Excel and CSV files."""

from __future__ import annotations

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

Kind = Literal[
    "text", "number", "decimal_point", "decimal_comma", "boolean", "date", "day_first", "month_first"
]


class Rows(TypedDict):
    """A table, or a page of it.

    Attributes:
        rows: The rows, each as an object.
        columns: The column names.
        count: The number of rows on this page.
        total: The number of rows in the whole table.
        next: The `after` value for the next page, or null on the last page.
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
        sheet: The sheet name.
        rows: The rows, each as an object.
        columns: The columns to write, in this order. Defaults to all columns.
        include_headers: Whether the first line has the column names.
        formats: The format of numbers and dates, by column name.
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
    """Reads the rows of a workbook (.xlsx, .xls or .ods) or a CSV file.

    Args:
        file: The file, CSV text, or the result of a step that read the file.
        sheet: The sheet name. Defaults to the first sheet.
        header: The line number of the header row, or 0 for none. It is detected by default.
        skip: The line numbers to skip. -1 is the last line.
        types: The type of each column, by name. `*` applies to all other columns.
        delimiter: For CSV: the delimiter. It is detected by default.
        encoding: For CSV: the text encoding. Defaults to the one that the file declares, or else UTF-8.
        limit: The maximum number of rows on a page, up to 10,000.
        after: The `next` value of the previous page.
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
    """Lists the sheets of a workbook.

    Args:
        file: The file, or the result of a step that read the file.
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
    """Writes rows to an Excel or CSV file. The same rows always produce the same bytes.

    Args:
        rows: An array of objects, or the result of a query.
        output_type: The file format. Defaults to the extension of `name`, or else to Excel.
        name: The file name.
        columns: The columns to write, in this order. Defaults to all columns.
        include_headers: Whether the first line has the column names.
        sheet: For Excel: the sheet name.
        formats: For Excel: the number format of each column by name, such as `#,##0.00` or `dd.mm.yyyy`.
        delimiter: For CSV: the delimiter.
        encoding: For CSV: the text encoding. Excel recognizes `utf-8-sig`.
        guard_formulas: For CSV: prefix ' to strings that a spreadsheet would evaluate as formulas.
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
        sheets: A list of objects, each with a `sheet` name and its `rows`.
        name: The file name.
    """
    with _said("the workbook cannot be written"):
        return writing.excel([writing.Table(**each) for each in sheets], name)


def _whole(given: Any) -> Any:
    file = what_was_read(given)
    if file is not given and given["next"] is not None:
        raise ValueError("only part of the file was read: remove limit from the step that reads it")
    return file


@contextmanager
def _said(what: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise invalid(f"{what}: {error}") from error
