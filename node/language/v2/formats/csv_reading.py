"""Reads a table from delimited text (RFC 4180), as spreadsheets, databases and people write it.

The delimiter is detected automatically. Python's `csv` module handles complex quoting. The text is read in blocks of
whole rows, so only one block is in memory in addition to the text and the result.
"""

from __future__ import annotations

import csv
import io
import re
import sys
from collections.abc import Iterator, Sequence, Set
from itertools import islice
from typing import Final

from node.language.v2.formats.columns import InferredColumn
from node.language.v2.formats.headers import has_numbers_with_commas, has_only_names, header_below_preamble
from node.language.v2.formats.table_storage import ColumnarTable
from node.language.v2.formats.tables import (
    NAMES_ABOVE_MAX,
    CellRow,
    InvalidTable,
    ParsedRowBlock,
    RowBlock,
    TableOptions,
    find_header_index,
    read_rows,
)
from node.language.values import Value

DELIMITERS: Final = (",", ";", "\t", "|")
_SAMPLE_CHARS: Final = 1 << 16
_SEPARATOR_LINE: Final = re.compile(r'"?sep=(.)"?[ \t,;]*(?:\r\n|\n|\r|\Z)', re.IGNORECASE)
_BLOCK_CHARS: Final = 1 << 14  # A block of this size fits in the CPU cache.
_BLOCK_ROWS_MIN, _WIDE_BLOCK_CHARS = 100, 1 << 22
"""Tables with thousands of columns use larger blocks, because each column has a fixed cost per block."""
_LINE_END: Final = re.compile(r"\r\n|\n|\r")
_COMMA_BETWEEN_NAMES: Final = re.compile(r",\S")  # A comma inside a name has a space after it: `price, EUR`.
_DECIMAL_COMMA: Final = re.compile(r",(?<=[0-9],)(?:[0-9]{1,2}|[0-9]{4,}|[0-9]+[eE][-+][0-9]+)(?![\w,.])")
_DELIMITER_NAMES: Final = {",": "a comma", ";": "a semicolon", "\t": "a tab", "|": "a bar"}

# This is process-wide. The size of the text is already limited.
csv.field_size_limit(sys.maxsize if sys.maxsize < 2**31 else 2**31 - 1)


def read_csv(
    text: str, options: TableOptions, *, delimiter: str | None = None, likely: str = ","
) -> list[dict[str, Value]]:
    """Return all rows of `read_csv_table` as a list."""
    return list(read_csv_table(text, options, delimiter=delimiter, likely=likely))


def read_csv_table(
    text: str, options: TableOptions, *, delimiter: str | None = None, likely: str = ","
) -> ColumnarTable:
    """Read a table whose rows are keyed by column name.

    `likely` is the delimiter to use if none is detected. Raises `InvalidTable`.
    """
    if delimiter is not None and delimiter in '"\r\n\0':
        raise InvalidTable(f"{delimiter!r} cannot separate cells")
    text = text.removeprefix("\ufeff")
    start = 0
    if (line := _SEPARATOR_LINE.match(text)) is not None:
        start, delimiter = line.end(), delimiter or line[1]
    if options.header:
        start = max(start, _offset_of_line(text, options.header))
    if delimiter is None:
        lines_before = options.header - 1 if options.header else int(start > 0)
        skipped = {line - lines_before for line in options.skip or ()}
        sample = text[start : start + _SAMPLE_CHARS]
        delimiter = _detect_delimiter(sample, options, likely, skipped=skipped) or likely
    return read_rows(_CsvRows(text, start, delimiter), options)


def _offset_of_line(text: str, number: int) -> int:
    found = next(islice(_LINE_END.finditer(text), number - 2, None), None) if number > 1 else None
    if number > 1 and found is None:
        raise InvalidTable(f'"header" is set to line {number}, but the input has fewer lines')
    return found.end() if found else 0


def looks_like_table(text: str) -> bool:
    """Return whether the text has several lines with delimited columns."""
    sample = text[:_SAMPLE_CHARS]
    return (
        _SEPARATOR_LINE.match(sample) is not None
        or _detect_delimiter(sample, TableOptions(), rows_min=2) is not None
    )


def _detect_delimiter(
    text: str, options: TableOptions, likely: str = ",", rows_min: int = 1, skipped: Set[int] = frozenset()
) -> str | None:
    """Return the delimiter that gives the most regular table, or None if no delimiter gives a table.

    A delimiter that leaves numbers such as `-4,20` intact is preferred, because their commas are very regular too.
    """
    best, best_score = None, (False, -NAMES_ABOVE_MAX, 0.0)
    for delimiter in dict.fromkeys((likely, *DELIMITERS)):
        if delimiter not in text:
            continue
        rows = list(islice(_sample_rows(text, delimiter, skipped), NAMES_ABOVE_MAX))
        index = find_header_index(rows) if options.header is None else 0
        preamble = 0 if options.header else header_below_preamble(rows[index:]) or 0
        table = [row for row in rows[index + preamble :] if any(row)]
        width = len(table[0]) if table else 0
        even = sum(len(row) == width for row in table) / (len(table) or 1)
        if width < 2 or len(table) < (rows_min if index == 0 else 1) or even < 0.5:
            continue
        has_header = has_only_names(table[0])
        if index and len(table) == 1 and (not has_header or f"{delimiter} " in text):
            continue  # A single line below a title is a table without rows, unless it is a sentence.
        protects_numbers = (
            delimiter != ","
            and (has_header or not any("," in row[0] for row in rows[:index] if row))
            and not (has_header and any(map(_COMMA_BETWEEN_NAMES.search, table[0])))
            and has_numbers_with_commas(table[has_header:])
        )
        if (protects_numbers, -index, even) > best_score:
            best, best_score = delimiter, (protects_numbers, -index, even)
    return best


def _sample_rows(text: str, delimiter: str, skipped: Set[int]) -> Iterator[CellRow]:
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=delimiter, skipinitialspace=True)
    line = 1
    for row in reader:
        if line not in skipped:
            yield row
        line = reader.line_num + 1


_QUOTED_PLACEHOLDER: Final = "\0"
"""Replaces a quoted cell while a block is split."""
_SPACES_MAX: Final = 8
"""The most passes for trimming spaces around cells. Each pass removes one space."""


def _plain_block(text: str, delimiter: str) -> _PlainBlock | None:
    """Prepare a block for fast splitting by extracting its quoted cells. Return None if it needs the `csv` module."""
    if _QUOTED_PLACEHOLDER in text or delimiter == " ":
        return None
    quoted: list[str] = []
    if '"' in text:
        plain, quoted = _split_at_quotes(text)
        if len(plain) == len(quoted) or not _quotes_enclose_cells(plain, {delimiter, "\n", "\r"}):
            return None  # A quote is unclosed, or is in the middle of a cell.
        text = _QUOTED_PLACEHOLDER.join(plain)
    if "\r" in text:
        text = text.replace("\r\n", "\n")
        if "\r" in text:
            return None
    trimmed = _trimmed(text.removesuffix("\n"), delimiter)
    return None if trimmed is None else _PlainBlock(trimmed, quoted, delimiter)


def _quotes_enclose_cells(plain: Sequence[str], edges: Set[str]) -> bool:
    """Return whether only spaces separate the quotes from the boundaries of their cells."""
    first, *inner, last = plain
    between = set(inner)
    return (
        edges | {""} >= {first.rstrip(" ")[-1:], last.lstrip(" ")[:1]}
        and edges >= {part.lstrip(" ")[:1] for part in between}
        and edges >= {part.rstrip(" ")[-1:] for part in between}
    )


def _split_at_quotes(text: str) -> tuple[list[str], list[str]]:
    """Return the unquoted parts and the quoted parts. If their counts are equal, the last quote is unclosed."""
    parts = text.split('"')
    plain, quoted = parts[::2], parts[1::2]
    if "" not in plain[1:-1] or len(plain) == len(quoted):
        return plain, quoted
    outside, inside = plain[:1], quoted[:1]
    for between, further in zip(plain[1:-1], quoted[1:], strict=True):
        if between:
            outside.append(between)
            inside.append(further)
        else:
            inside[-1] += f'"{further}'  # An escaped (doubled) quote.
    return [*outside, plain[-1]], inside


def _trimmed(text: str, delimiter: str) -> str | None:
    """Remove the spaces around cells, or return None if there are too many."""
    for _ in range(_SPACES_MAX):
        has_spaces = False
        for edge in (delimiter, "\n"):
            for beside in (f"{edge} ", f" {edge}"):
                if beside in text:
                    text, has_spaces = text.replace(beside, edge), True
        if not has_spaces:
            return text.strip(" ").rstrip("\n")
    return None


class _PlainBlock:
    """A block with one row per line. It is split all at once, which is three times faster than `csv`."""

    def __init__(self, text: str, quoted: Sequence[str], delimiter: str) -> None:
        self._text = text
        self._quoted = quoted
        self._delimiter = delimiter
        self.length = text.count("\n") + 1

    def rows(self) -> list[CellRow]:
        rows = [line.split(self._delimiter) if line else [] for line in self._text.split("\n")]
        if self._quoted:
            texts = iter(self._quoted)
            rows = [[next(texts) if cell == _QUOTED_PLACEHOLDER else cell for cell in row] for row in rows]
        return rows

    def columns(self, width: int) -> Sequence[Sequence[str]] | None:
        between = self._delimiter
        cells = self._text.replace("\n", f"{between}\n{between}").split(between)
        step = width + 1
        if (
            width < 2
            or len(cells) != self.length * step - 1
            or cells[width::step].count("\n") != self.length - 1
        ):
            return None
        if len(self._quoted) * 4 > len(cells):
            texts = iter(self._quoted)
            cells = [next(texts) if cell == _QUOTED_PLACEHOLDER else cell for cell in cells]
        else:
            index = -1
            for text in self._quoted:
                index = cells.index(_QUOTED_PLACEHOLDER, index + 1)
                cells[index] = text
        columns = [cells[index::step] for index in range(width)]
        has_empty_row = all("" in column for column in columns) and not all(
            map(any, zip(*columns, strict=True))
        )
        return None if has_empty_row else columns


def _line_count(row: CellRow) -> int:
    return 1 + sum(len(_LINE_END.findall(cell)) for cell in row if "\n" in cell or "\r" in cell)


class _CsvRows:
    """Provides the rows of delimited text to `tables.py`."""

    def __init__(self, text: str, start: int, delimiter: str) -> None:
        self._text = text
        self._start = start
        self._delimiter = delimiter
        self._line_end = "\n" if "\n" in text else "\r"
        self._counted = 0, 1  # A cached offset and its line number.
        self._may_have_decimal_commas = delimiter == ";" or (
            delimiter != "," and _DECIMAL_COMMA.search(text, start, start + _SAMPLE_CHARS) is not None
        )
        self.between = _DELIMITER_NAMES.get(delimiter, repr(delimiter))

    def blocks(self) -> Iterator[tuple[int, RowBlock]]:
        """Yield each block of rows with its offset in the text."""
        at, size = self._start, _BLOCK_CHARS
        while at < len(self._text):
            end = self._end_of_block(at, size)
            block: RowBlock | None = _plain_block(self._text[at:end], self._delimiter)
            if block is None:
                end, block = self._quoted_block(at, end)
            yield at, block
            size = max(_BLOCK_CHARS, min(_BLOCK_ROWS_MIN * (end - at) // block.length, _WIDE_BLOCK_CHARS))
            at = end

    def _end_of_block(self, at: int, size: int) -> int:
        """Return the end of a line after `size` characters, if possible one that is outside of quotes."""
        text = self._text
        end = text.find(self._line_end, at + size) + 1 or len(text)
        quotes = text.count('"', at, end)
        while quotes % 2 and (quote := text.find('"', end, at + 2 * size)) >= 0:
            further = text.find(self._line_end, quote) + 1 or len(text)
            quotes += text.count('"', end, further)
            end = further
        return end

    def _quoted(self, block: str) -> Iterator[CellRow]:
        """Parse rows with `csv`, and trim the spaces outside quotes. Raises `csv.Error`."""
        delimiter = self._delimiter
        if f" {delimiter}" in block or " \n" in block or " \r" in block or block[-1] == " ":
            end = re.escape(delimiter)
            block = re.sub(
                rf'("(?:[^"]+|"")*+")|(?<! ) ++(?=[{end}\r\n]|\Z)', lambda part: part[1] or "", block
            )
        lines = io.StringIO(block, newline="")
        return csv.reader(lines, delimiter=delimiter, skipinitialspace=True, strict=True)

    def _quoted_block(self, at: int, end: int) -> tuple[int, RowBlock]:
        """Read the complete rows between two offsets, and return them with the offset at which they end."""
        while True:
            rows: list[CellRow] = []
            try:
                for row in self._quoted(self._text[at:end]):
                    rows.append(row)
            except csv.Error as error:
                is_unclosed = "end of data" in str(error)
                if not is_unclosed or end == len(self._text):
                    raise self._wrong_quote(at, rows, is_unclosed=is_unclosed) from None
            else:
                return end, ParsedRowBlock(rows)
            if rows:  # The block ends inside a quoted cell, so the next block starts with that row.
                lines = sum(map(_line_count, rows))
                return next(
                    islice(_LINE_END.finditer(self._text, at), lines - 1, None)
                ).end(), ParsedRowBlock(rows)
            end = self._end_of_block(at, 2 * (end - at))

    def _wrong_quote(self, at: int, rows_before: Sequence[CellRow], *, is_unclosed: bool) -> InvalidTable:
        where = f"line {list(self.lines(at, [*rows_before, []]))[-1]}"
        if is_unclosed:
            return InvalidTable(
                f"{where}: a cell begins with a quote, and no quote closes it before the end of the text"
            )
        return InvalidTable(
            f'{where}: a closing quote is not followed by {self.between}. Write a quote inside a cell twice (""), or '
            'set "delimiter" if another character separates the cells'
        )

    def lines(self, at: int, rows: Sequence[CellRow]) -> Iterator[int]:
        before, line = self._counted if self._counted[0] <= at else (0, 1)
        line += self._text.count(self._line_end, before, at)
        self._counted = at, line
        for row in rows:
            yield line
            line += _line_count(row)

    def column(self) -> InferredColumn:
        return InferredColumn(may_have_decimal_commas=self._may_have_decimal_commas)
