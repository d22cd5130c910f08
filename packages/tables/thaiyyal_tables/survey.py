"""Scans an .xlsx file for oversized sheets, and for cells that calamine would misread.

Calamine allocates every cell in a sheet's range, including empty ones. Its Python binding returns `#DIV/0!` as an empty
cell, and every number as a float64.
"""

from __future__ import annotations

import io
import posixpath
import re
import zipfile
from functools import reduce
from typing import Final

from defusedxml.ElementTree import fromstring

from node.language.v2.formats.excel import unpacked_bytes_max
from node.language.v2.formats.tables import InvalidTable

cells_max: Final = 5_000_000  # from A1 to a sheet's last row and column

_BOOK: Final = ("xl/workbook.xml", "xl/_rels/workbook.xml.rels")
_FILLED: Final = re.compile(rb'<(?:\w{1,20}:)?c [^<>]{0,200}?\br="([A-Z]{1,3})(\d{1,7})"[^<>/]{0,200}>(?!</)')
_ERROR: Final = re.compile(rb"v>(#[^<]{1,20})<")
_LONG: Final = re.compile(rb"<(?:\w{1,20}:)?v>(-?\d{16,100})<")
_NO_NUMBER: Final = re.compile(rb' t="(?!n")')
_CHUNK: Final = 1 << 20
_CELL: Final = 1 << 16  # The overlap between chunks. It exceeds a cell with the longest formula.


def check_size(file: bytes) -> None:
    if file.startswith(b"PK"):
        with zipfile.ZipFile(io.BytesIO(file)) as parts:
            unpacked = sum(part.file_size for part in parts.infolist())
        if unpacked > unpacked_bytes_max:
            raise InvalidTable(
                f"the file decompresses to {unpacked} bytes, over the limit of {unpacked_bytes_max}"
            )


def check_extent(sheet: str, height: int, width: int) -> None:
    if height * width > cells_max:
        raise InvalidTable(
            f"the sheet {sheet!r} reaches to line {height:,} and column {width:,}, more than {cells_max:,} cells: "
            "split it, or delete stray cells far from the table"
        )


def misread_cells(file: bytes, sheet: str) -> dict[tuple[int, int], str | int]:
    """Return the error values and long integers of a sheet, keyed by 1-based row and column.

    The result is empty for formats other than .xlsx. Raises InvalidTable if the sheet is too large.
    """
    if not file.startswith(b"PK"):
        return {}
    found: dict[tuple[int, int], str | int] = {}
    height, width, text = 0, 0, b""
    with zipfile.ZipFile(io.BytesIO(file)) as parts:
        if (name := _part_of(parts, sheet)) not in parts.namelist():
            return {}
        with parts.open(name) as part:
            while more := part.read(_CHUNK):
                text = text[-_CELL:] + more
                places = _FILLED.findall(text)
                height = max([height, *map(int, {line for _, line in places})])
                width = max([width, *map(_number, {letters for letters, _ in places})])
                check_extent(sheet, height, width)
                for cell in _FILLED.finditer(text) if b't="e"' in text else ():
                    if b't="e"' in cell[0] and (
                        said := _ERROR.search(text, cell.end(), text.find(b"c>", cell.end()))
                    ):
                        found[int(cell[2]), _number(cell[1])] = said[1].decode(errors="replace")
                for cell in _FILLED.finditer(text) if _LONG.search(text) else ():
                    if not _NO_NUMBER.search(cell[0]) and (digits := _LONG.match(text, cell.end())):
                        found[int(cell[2]), _number(cell[1])] = int(digits[1])
    return found


def _part_of(parts: zipfile.ZipFile, sheet: str) -> str:
    if not set(_BOOK) <= set(parts.namelist()):
        return ""
    book, links = (fromstring(parts.read(name)) for name in _BOOK)
    named = (each for each in book.iterfind(".//{*}sheet") if each.get("name") == sheet)
    ids = [value for each in named for key, value in each.items() if key.endswith("}id")]
    target = next((link.get("Target", "") for link in links if link.get("Id") in ids), "")
    return posixpath.normpath(posixpath.join("/xl", target))[1:]


def _number(letters: bytes) -> int:
    return reduce(lambda number, letter: 26 * number + letter - 64, letters, 0)
