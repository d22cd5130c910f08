"""Stores a table by columns while it is read, and tracks the size that its rows would have.

One object for each row takes far more memory than the cells do. Rows are therefore built only on request, after the
table has passed its size check.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Final, overload

from node.language.v2.formats.columns import InferredColumn
from node.language.v2.formats.typed_columns import ambiguous_number, convert_column
from node.language.values import Value

_NUMBER_BYTES: Final = 8
_NUMERIC_TYPES: Final = ("number", "decimal_point", "decimal_comma")


class ColumnarTable(Sequence[dict[str, Value]]):
    """A read-only sequence of rows that builds each row from the columns when it is accessed."""

    def __init__(self, columns: Mapping[str, Sequence[Value]]) -> None:
        self.columns = columns

    def __len__(self) -> int:
        return len(next(iter(self.columns.values()), ()))

    def __iter__(self) -> Iterator[dict[str, Value]]:
        # Half of the time for reading a table is spent here, and a Python loop would take longer.
        return map(dict, map(partial(zip, tuple(self.columns)), zip(*self.columns.values(), strict=True)))

    @overload
    def __getitem__(self, index: int) -> dict[str, Value]: ...
    @overload
    def __getitem__(self, index: slice) -> ColumnarTable: ...
    def __getitem__(self, index: int | slice) -> dict[str, Value] | ColumnarTable:
        found = {name: values[index] for name, values in self.columns.items()}
        return ColumnarTable(found) if isinstance(index, slice) else found


class StoredColumn:
    """Collects the values of one column. A column with a `declared_type` holds its cells as text."""

    def __init__(self, name: str, column: InferredColumn, declared_type: str | None) -> None:
        self.values: list[Value] = []
        self.declared_type = declared_type
        self._name = name
        self._column = column
        self._row_bytes = len(name.encode(errors="replace")) + 2  # The name and the value each have a tag.
        self._chars = 0
        self._filled = 0
        column.is_text = declared_type is not None

    def extend(self, cells: Sequence[str]) -> None:
        column = self._column
        joined = "".join(cells)  # Joining and searching is several times as fast as measuring each cell.
        self._chars += len(joined)
        if not column.is_text or self.declared_type:
            self._filled += len(cells) - (0 if all(cells) else cells.count("")) - joined.count("null")
        if column.is_text:
            self.values += column.texts(cells)
            return
        values = column.values(cells)
        if column.is_text and self.values:
            self.values = list(column.earlier_cells(self.values))
        self.values += values

    def finish(self) -> None:
        """Convert the complete column to its declared or inferred type. Raises `InvalidCell`."""
        if self.declared_type is None:
            self.values = self._column.finish(self._name, self.values)
        elif self.declared_type != "text":
            if self.declared_type == "number" and self._column.has_ambiguous_points("\n".join(self.values)):
                raise ambiguous_number(next(cell for cell in self.values if "." in cell))
            self.values = list(convert_column(self.declared_type, self.values))

    def bytes_min(self, *, is_complete: bool) -> int:
        """Return a lower bound of the bytes that the column adds to the encoded rows."""
        if self.declared_type == "text" or (self._column.is_text and not self.declared_type):
            content = self._chars
        elif self.declared_type in _NUMERIC_TYPES or (is_complete and self._column.kind == "number"):
            content = _NUMBER_BYTES * self._filled
        elif self._column.kind == "number":  # A later cell can still turn the numbers back into text.
            content = min(self._chars, _NUMBER_BYTES * self._filled)
        else:
            content = 0
        return content + self._row_bytes * len(self.values)
