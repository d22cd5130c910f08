"""Builds a table from rows of cells, by finding its header and the types of its columns.

Both are detected automatically. Ambiguous input causes an error with the line, the cause and the option that resolves
it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from difflib import get_close_matches
from itertools import count
from typing import Final, Protocol

from node.language.v2.formats.cells import InvalidCell, ResultTooLarge
from node.language.v2.formats.columns import InferredColumn, is_number
from node.language.v2.formats.headers import could_be_data, header_below_preamble
from node.language.v2.formats.summaries import total_at_end, units_below_header
from node.language.v2.formats.table_storage import ColumnarTable, StoredColumn
from node.language.v2.formats.typed_columns import OTHER_COLUMNS

NAMES_ABOVE_MAX: Final = 100
"""The number of leading rows to search for titles and the header."""
_SHOWN_CHARS: Final = 60
_OTHER_LINE: Final = 'if the column names are in another line, set "header" to its number'

CellRow = list[str]
_RowIndexes = dict[int, set[int]]
"""Maps the position of a block to row indexes within it."""


class InvalidTable(ValueError):
    """The input is not exactly one valid table. The message names the line."""


@dataclass(frozen=True, slots=True)
class TableOptions:
    """Options for reading a table. Anything that is not set is detected.

    - `header`: the line with the column names, or 0 if there is none.
    - `skip`: the lines to ignore. Negative numbers count from the end. If None, rows that look like units or totals are
      an error.
    - `types`: the column types by name (`typed_columns.py`).

    Reading stops with `ResultTooLarge` once the table exceeds `rows_max` rows or `bytes_max` encoded bytes.
    """

    header: int | None = None
    skip: Sequence[int] | None = None
    types: Mapping[str, str] = field(default_factory=dict)
    rows_max: int | None = None
    bytes_max: int | None = None


class RowBlock(Protocol):
    """A block of `length` consecutive rows, including blank lines."""

    length: int

    def rows(self) -> list[CellRow]:
        """Return the rows, with [] for a blank line."""

    def columns(self, width: int) -> Sequence[Sequence[str]] | None:
        """Return the cells by column, or None unless every row is non-empty and has `width` cells."""


class ParsedRowBlock:
    """A block whose rows are already parsed."""

    def __init__(self, rows: Iterable[CellRow]) -> None:
        self._rows = list(rows)
        self.length = len(self._rows) or 1

    def rows(self) -> list[CellRow]:
        return self._rows

    def columns(self, width: int) -> None:
        return None


class RowSource(Protocol):
    """A source of table rows. `between` names the delimiter in error messages, and is "" if there is none."""

    between: str

    def blocks(self) -> Iterator[tuple[int, RowBlock]]:
        """Yield each block with its position, starting at the header line if one is specified."""

    def lines(self, at: int, rows: Sequence[CellRow]) -> Iterable[int]:
        """Return the starting line number of each row in the block at position `at`."""

    def column(self) -> InferredColumn:
        """Create a column that can convert the cells of this source."""


def read_rows(source: RowSource, options: TableOptions) -> ColumnarTable:
    """Read a table whose rows are keyed by column name. Raises `InvalidTable`."""
    return _TableReader(source, options).read()


def find_header_index(rows: Sequence[CellRow]) -> int:
    """Return the index of the first row that is neither empty nor a title.

    A title is a row with a single text. It is followed by an empty row and a table, is directly above three or more
    column names, or starts with `#`. A row of group names above the column names is also a title.
    """
    first = next((index for index, row in enumerate(rows) if any(row)), 0)
    names = next((index for index, row in enumerate(rows) if any(row[1:])), first)
    is_apart = names > first and not any(rows[names - 1])
    is_below_notes = names > first and all(row[0].startswith("#") for row in rows[first:names] if row)
    is_table = bool(rows) and len(rows[names]) > 2 and not any(map(is_number, rows[names]))
    index = names if is_apart or is_below_notes or is_table else first
    return index + (_unnamed_above_names(rows[index:]) > 1)


def _unnamed_above_names(rows: Sequence[CellRow]) -> int:
    """Return the number of empty cells in the first row if it seems to name column groups, else 0.

    That is the case if the second row is all text and has numbers below it. Each group name is then above only the
    first of its columns.
    """
    if (
        len(rows) < 3
        or not 1 < len(rows[0]) == len(rows[1])
        or not all(rows[1])
        or any(map(is_number, rows[1]))
    ):
        return 0
    groups, _, *below = rows[:NAMES_ABOVE_MAX]
    if not any(not group and any(groups[:index]) for index, group in enumerate(groups)):
        return 0
    columns = ([row[index] for row in below if any(row[index : index + 1])] for index in range(len(groups)))
    has_numbers = any(column and all(map(is_number, column)) for column in columns)
    return groups.count("") if has_numbers else 0


class _TableReader:
    """Reads one table from a source."""

    def __init__(self, source: RowSource, options: TableOptions) -> None:
        self._source = source
        self._options = options
        self._names: list[str] = []
        self._columns: dict[int, StoredColumn] = {}  # The key is the column's index.
        self._named = 0  # The minimum row width. Cells after the last named column may be missing.
        self._header_line = 0
        self._unnamed: set[int] = set()  # The indexes of unnamed columns that are still empty.
        self._length = 0

    def read(self) -> ColumnarTable:
        skipped, last = self._skipped()
        for at, block in self._source.blocks():
            is_whole = self._names and at not in skipped and at not in last
            columns = block.columns(len(self._names)) if is_whole else None
            if columns is None:
                rows = block.rows()
                below = _without(rows, [rows[index] for index in skipped.get(at, ())])
                below = below if self._names else self._take_header(at, rows, below)
                below = _without(below, [rows[index] for index in last.get(at, ())])
                columns = list(zip(*self._normalize_widths(at, rows, below), strict=True)) if below else []
            if columns:
                self._add(columns)
                self._check_size(is_complete=False)
        if not self._length:
            return ColumnarTable({})
        self._check_size(is_complete=True)
        if self._options.skip is None:
            self._check_records(self._table())
        self._finish_columns()
        return self._table()

    def _table(self) -> ColumnarTable:
        return ColumnarTable(
            {self._names[index]: self._columns[index].values for index in sorted(self._columns)}
        )

    def _check_size(self, *, is_complete: bool) -> None:
        rows_max, bytes_max = self._options.rows_max, self._options.bytes_max
        if rows_max is not None and self._length > rows_max:
            raise ResultTooLarge
        sizes = (column.bytes_min(is_complete=is_complete) for column in self._columns.values())
        if bytes_max is not None and self._length + sum(sizes) > bytes_max:
            raise ResultTooLarge

    def _skipped(self) -> tuple[_RowIndexes, _RowIndexes]:
        """Return the rows that `skip` selects by line number, and those that it selects from the end."""
        skip = self._options.skip or ()
        lines, count = {line for line in skip if line > 0}, -min(skip, default=0)
        named: _RowIndexes = {}
        last: deque[tuple[int, int]] = deque(maxlen=max(count, 0))
        for at, block in self._source.blocks() if skip else ():
            if not lines and count <= 0:
                break
            rows = block.rows()
            if lines:
                begins = {
                    line: index for index, line in enumerate(self._source.lines(at, rows)) if line in lines
                }
                named[at] = set(begins.values())
                lines -= begins.keys()
            last.extend((at, index) for index, row in enumerate(rows) if any(row))
        if lines:
            raise InvalidTable(f'"skip" lists line {min(lines)}, but no row starts there')
        counted: _RowIndexes = {}
        for number, (at, index) in enumerate(reversed(last), 1):
            if -number in skip:
                counted.setdefault(at, set()).add(index)
        return {at: indexes for at, indexes in named.items() if indexes}, counted

    def _check_records(self, table: ColumnarTable) -> None:
        """Raise `InvalidTable` if the table has a row of units or totals."""
        if units := units_below_header(table, self._options.types):
            name, unit = next(iter(units.items()))
            line = self._line_of_cell(self._names.index(name), unit)
            shown = ", ".join(map(_shown, units.values()))
            raise InvalidTable(
                f'line {line} looks like the units of the columns ({shown}): "skip": [{line}] leaves it out, and '
                '"skip": [] takes it as a row like the others'
            )
        if label := total_at_end(table):
            raise InvalidTable(
                f"line {self._last_line()} looks like the totals of the lines above it ({_shown(label)}), which would "
                'count twice: "skip": [-1] leaves the last line out, and "skip": [] takes it as a row like the others'
            )

    def _last_line(self) -> int:
        """Return the line number of the last non-empty row."""
        last: tuple[int, list[CellRow], CellRow] = (0, [[]], [])
        for at, block in self._source.blocks():
            rows = block.rows()
            last = next(((at, rows, row) for row in reversed(rows) if any(row)), last)
        return self._line(*last)

    def _line(self, at: int, rows: Sequence[CellRow], target: CellRow) -> int:
        lines = zip(self._source.lines(at, rows), rows, strict=False)
        return next(line for line, row in lines if row is target)

    def _take_header(self, at: int, rows: list[CellRow], remaining: list[CellRow]) -> list[CellRow]:
        """Set the column names from the header, and return the rows below it."""
        index = find_header_index(remaining) if self._options.header is None else 0
        index += next((skipped for skipped, row in enumerate(remaining[index:]) if any(row)), len(remaining))
        if index >= len(remaining):
            return []
        if self._options.header == 0:
            self._set_names([f"column_{number}" for number in range(1, len(remaining[index]) + 1)])
            return remaining[index:]
        self._header_line = line = self._line(at, rows, remaining[index])
        if self._options.header is None:
            self._check_header(at, rows, remaining[index : index + NAMES_ABOVE_MAX])
        if self._options.header is None and _unnamed_above_names(remaining[index:]):
            raise InvalidTable(
                f'line {line} names all columns except one, and the next line may name all of them: set "header" to '
                "the number of the line with the column names"
            )
        self._set_names(_deduplicate_names([name.strip() for name in remaining[index]]))
        return remaining[index + 1 :]

    def _check_header(self, at: int, rows: list[CellRow], sample: list[CellRow]) -> None:
        """Raise `InvalidTable` if the first row of the sample may not be the header."""
        first, line = sample[0], self._header_line
        if not (self._options.types.keys() - {OTHER_COLUMNS}).isdisjoint(map(str.strip, first)):
            return
        if (index := header_below_preamble(sample)) is not None:
            other = self._line(at, rows, sample[index])
            raise InvalidTable(
                f"the table seems to start in line {other} ({_shown_row(sample[index])}), below lines that are not "
                f'part of it. Set "header": {other} to read from there, or "header": {line} if line {line} has the '
                "column names"
            )
        if could_be_data(first, sample[1:]):
            raise InvalidTable(
                f'line {line} looks like data instead of column names ({_shown_row(first)}). Set "header": 0 to read '
                f'it as the first row, with the columns column_1, column_2 and so on, or "header": {line} to use it '
                "as the column names"
            )

    def _set_names(self, names: list[str]) -> None:
        _check_names(self._options.types, names)
        self._names = names
        self._unnamed = {index for index, name in enumerate(names) if not name}
        self._named = max([index for index, name in enumerate(names, 1) if name], default=1)
        self._columns = {index: self._new_column(name) for index, name in enumerate(names) if name}

    def _new_column(self, name: str) -> StoredColumn:
        types = self._options.types
        return StoredColumn(name, self._source.column(), types.get(name) or types.get(OTHER_COLUMNS))

    def _normalize_widths(self, at: int, rows: list[CellRow], below: list[CellRow]) -> list[CellRow]:
        """Return the non-empty rows of `below`, fitted to the header's width. Raises `InvalidTable` if one does not
        fit.
        """
        width = len(self._names)
        remaining = [row for row in below if any(row)] if width > 1 else [row for row in below if row]
        if not remaining or {*map(len, remaining)} == {width}:
            return remaining
        for row in remaining:
            if len(row) > width and not any(row[width:]):
                del row[width:]
            elif self._named <= len(row) < width:
                row += [""] * (width - len(row))
            elif len(row) != width:
                raise self._width_error(at, rows, row)
        return remaining

    def _add(self, cells: Sequence[Sequence[str]]) -> None:
        """Append rows to the table, given as one sequence of cells per column."""
        if self._unnamed:
            self._find_unnamed(cells)
        for index, column in self._columns.items():
            column.extend(cells[index])
        self._length += len(cells[0])

    def _find_unnamed(self, cells: Sequence[Sequence[str]]) -> None:
        """Add an unnamed column only once it has a cell, because many programs end each line with a delimiter."""
        found = {index for index in self._unnamed if any(cells[index])}
        if not found:
            return
        self._unnamed -= found
        others = [index for index, name in enumerate(self._names) if not name and index not in self._unnamed]
        if len(others) > 1:
            indexes = " and ".join(str(index + 1) for index in others)
            raise InvalidTable(
                f"line {self._header_line}, taken as the header, has no names for the columns {indexes}; {_OTHER_LINE}"
            )
        self._columns[others[0]] = column = self._new_column("")
        if self._length:
            column.extend([""] * self._length)

    def _finish_columns(self) -> None:
        """Give each column its final type, and report a cell that does not match the declared one."""
        for index, column in sorted(self._columns.items()):
            try:
                column.finish()
            except InvalidCell as wrong:
                line = self._line_of_cell(index, wrong.cell)
                raise InvalidTable(
                    f"line {line}, column {_shown(self._names[index])}: {_shown(wrong.cell)} {wrong.reason}"
                ) from None

    def _line_of_cell(self, column: int, cell: str) -> int:
        """Return the line number of the first row that has this cell in the column."""
        for at, block in self._source.blocks():
            rows = block.rows()
            if any(row[column : column + 1] == [cell] for row in rows):
                for line, row in zip(self._source.lines(at, rows), rows, strict=False):
                    if row[column : column + 1] == [cell] and line > self._header_line:
                        return line
        return self._header_line

    def _width_error(self, at: int, rows: list[CellRow], wrong: CellRow) -> InvalidTable:
        line = self._line(at, rows, wrong)
        header = f"the header in line {self._header_line}" if self._header_line else "the first row"
        width, between, shown = (
            len(self._names),
            self._source.between,
            f"{len(wrong)} cell{'s' * (len(wrong) > 1)}",
        )
        if len(wrong) < width:
            why = "it is truncated, or not part of the table"
        else:
            why = (
                f"a cell with {between} in it needs quotes around it"
                if between
                else "the extra cells have no column names"
            )
            why += f"; {_OTHER_LINE}" if line < NAMES_ABOVE_MAX else ""
        shown += f", separated by {between}," if between else ""
        return InvalidTable(f"line {line} has {shown} and {header} has {width}: {why}")


def _without(rows: list[CellRow], others: Sequence[CellRow]) -> list[CellRow]:
    gone = set(map(id, others))
    return [row for row in rows if id(row) not in gone] if gone else rows


def _deduplicate_names(names: Sequence[str]) -> list[str]:
    """Make the names unique, so that a second `price` becomes `price_2`."""
    found: list[str] = []
    seen: set[str] = set()
    taken = set(names)
    for name in names:
        own = name
        if name and name in seen:
            own = next(other for number in count(2) if (other := f"{name}_{number}") not in taken)
            taken.add(own)
        seen.add(name)
        found.append(own)
    return found


def _check_names(types: Mapping[str, str], names: Sequence[str]) -> None:
    for name in types:
        if name not in names and name != OTHER_COLUMNS:
            lower = {known.lower(): known for known in names[:1000]}
            suggestions = get_close_matches(name[:_SHOWN_CHARS].lower(), lower, n=1)
            hint = (
                f"did you mean {lower[suggestions[0]]!r}?"
                if suggestions
                else (f"there are {', '.join(map(_shown, names[:20]))}; {_OTHER_LINE}")
            )
            raise InvalidTable(f'"types" lists the column {_shown(name)}, which is not in the table; {hint}')


def _shown_row(row: CellRow) -> str:
    cells = [cell for cell in row if cell]
    return ", ".join(map(_shown, cells[:3])) + (", …" if len(cells) > 3 else "")


def _shown(text: str) -> str:
    return repr(text if len(text) <= _SHOWN_CHARS else text[:_SHOWN_CHARS] + "…")
