"""Reads a workbook's cells with calamine, and converts them to a table with the code of the built-in `parse` step."""

from __future__ import annotations

import io
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Any, Final

from python_calamine import (
    CalamineError,
    CalamineWorkbook,
    PasswordError,
    SheetMetadata,
    SheetTypeEnum,
    SheetVisibleEnum,
)

from node.language.v2.formats.csv_reading import read_csv_table
from node.language.v2.formats.encodings import text_of
from node.language.v2.formats.excel import is_excel, read_sheet
from node.language.v2.formats.parsing import named_delimiter, strip_bom_and_fence
from node.language.v2.formats.table_storage import ColumnarTable
from node.language.v2.formats.tables import InvalidTable, TableOptions
from node.language.values import Bytes
from thaiyyal_tables.survey import check_extent, check_size, misread_cells

_DAMAGED: Final = (CalamineError, zipfile.BadZipFile, zlib.error, EOFError, SyntaxError, NotImplementedError)


def table(
    file: object, options: TableOptions, sheet: str | None, delimiter: str | None, encoding: str | None
) -> ColumnarTable:
    """Read the table in a file or a text. Raises ValueError or ResultTooLarge."""
    if isinstance(file, bytes):
        typed = Bytes(bytes(file), getattr(file, "type", None))
        if is_excel(typed):
            with sheets_of(file) as sheets:
                return read_sheet(sheets, options, sheet)
        file = text_of(typed, encoding)
    if not isinstance(file, str):
        raise InvalidTable("the input is neither a file nor a text")
    return read_csv_table(
        strip_bom_and_fence(file), options, delimiter=named_delimiter(delimiter) if delimiter else None
    )


class Sheet:
    """Implements the part of openpyxl's worksheet interface that `read_sheet` uses."""

    def __init__(self, file: bytes, book: CalamineWorkbook, about: SheetMetadata) -> None:
        self.title = about.name
        self.sheet_state = "visible" if about.visible == SheetVisibleEnum.Visible else "hidden"
        self._file, self._book = file, book

    def reset_dimensions(self) -> None:
        """Do nothing, because calamine derives the dimensions from the cells."""

    def iter_rows(
        self, *, min_row: int = 1, max_row: int | None = None, values_only: bool
    ) -> Iterator[list[Any]]:
        exact = misread_cells(self._file, self.title)
        cells = self._book.get_sheet_by_name(self.title, load_merged_cells=False)
        if cells.end is None:
            return
        height, width = cells.end[0] + 1, cells.end[1] + 1
        check_extent(self.title, height, width)
        for line, row in islice(enumerate(cells.iter_rows(), 1), min_row - 1, max_row):
            # Restore the empty leading columns, which calamine omits.
            whole = enumerate([*[""] * (width - len(row)), *row], 1)
            yield [exact.get((line, column), None if cell == "" else cell) for column, cell in whole]


@contextmanager
def sheets_of(file: object) -> Iterator[list[Sheet]]:
    """Yield the sheets of a workbook. Raises ValueError, including for corruption that is found inside the block."""
    if not isinstance(file, bytes):
        raise InvalidTable("the input is not a file")
    try:
        check_size(file)
        with CalamineWorkbook.from_filelike(io.BytesIO(file)) as book:
            yield [
                Sheet(file, book, each)
                for each in book.sheets_metadata
                if each.typ == SheetTypeEnum.WorkSheet
            ]
    except PasswordError:
        raise InvalidTable("it has a password: save it without one") from None
    except BaseException as error:
        if (
            isinstance(error, _DAMAGED) or type(error).__name__ == "PanicException"
        ):  # The exception class for a Rust panic cannot be imported.
            raise InvalidTable(f"it is not a workbook, is corrupt, or has a password ({error})") from None
        raise
