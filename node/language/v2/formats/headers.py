"""Checks whether the first row of a table is really its header.

The checks compare a row with the rows below it. A word above a column of dates or numbers is a column name, and a
date above dates is data. A row that could be either, such as `Rent,2000` above `Food,300`, counts as data.
A table of only words has no such evidence, so its first row is the header.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from typing import Final, Literal

from node.language.v2.formats.cells import to_ascii_digits
from node.language.v2.formats.date_columns import looks_like_date
from node.language.v2.formats.typed_columns import looks_like_number

_Rows = Sequence[Sequence[str]]

_columns_max: Final = 50  # Only these first columns are compared.
_cell_chars_max: Final = 200  # A longer cell counts as text.
_PLACEHOLDERS: Final = frozenset({"", "-", "--", "?", "n/a", "na", "nan", "null", "none"})
_TIME: Final = re.compile(r"[0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:\.[0-9]+)?)?(?: ?[ap]m)?")
_EMAIL_OR_URL: Final = re.compile(r"[^@\s]+@[^@\s]+\.[a-z]+|https?://\S+")
_YEAR: Final = re.compile(r"(?:19|20)[0-9]{2}|2100|25[0-9]{2}")  # The last range is the Buddhist calendar.
_MONTH_OR_DAY: Final = re.compile(
    r"(?:19|20)[0-9]{2}(?:0[1-9]|1[0-2])(?:[0-3][0-9])?|(?:0?[1-9]|1[0-2])\.(?:19|20)[0-9]{2}"
)
_PLAIN_NUMBER: Final = re.compile(r"[$€£]?(-?[0-9]{1,9}(?:[.,][0-9]{1,9})?) ?[%€]?")
_LETTER_OR_DIGIT: Final = re.compile(r"\w")


def could_be_data(row: Sequence[str], below: _Rows) -> bool:
    """Return whether the row could be a record like the rows below it, instead of their header."""
    below = [other for other in below if any(other)]
    kinds = [_kind(cell) for cell in row[:_columns_max]]
    typed = [index for index, kind in enumerate(kinds) if kind not in ("", "text")]
    if not typed:
        return _has_code_like_others(row, below)
    if len(row) > 1 and _has_pandas_names(row):
        return bool(row[0])
    if not below:
        are_periods = len(typed) > 1 and all(kinds[index] == kinds[typed[0]] != "number" for index in typed)
        return not are_periods and _role_of_numbers(row, below, typed) != "header"
    columns = [_column_kind(below, index) for index in range(len(kinds))]
    alike = [index for index in typed if kinds[index] == columns[index]]
    if not alike:
        return False
    if any(kinds[index] == "date" for index in alike):
        return True
    has_names = any(
        kind and column not in ("", "text", kind) for kind, column in zip(kinds, columns, strict=True)
    )
    role = _role_of_numbers(row, below, [index for index in typed if kinds[index] == kinds[alike[0]]])
    has_empty_corner = not row[0] and all(row[1:]) and all(other[0] for other in below)
    return role == "data" if has_names or has_empty_corner else role != "header"


def header_below_preamble(rows: _Rows) -> int | None:
    """Return the index of the header if a preamble is above it, such as the account details of a bank export."""
    widest = 0
    for index, row in enumerate(rows):
        width = _filled_width(row)
        if 0 < widest <= width > 1 and _ends_preamble(rows[:index], row[:width], rows[index + 1 :], widest):
            return index
        widest = max(widest, width)
    return None


def has_numbers_with_commas(rows: _Rows) -> bool:
    """Return whether the rows have a numeric column with commas in its numbers, such as `-4,20`."""
    indexes = {index for row in rows for index, cell in enumerate(row[:_columns_max]) if "," in cell}
    return any(_column_kind(rows, index) == "number" for index in indexes)


def has_only_names(row: Sequence[str]) -> bool:
    """Return whether the row has no numbers, dates or similar values."""
    return all(_kind(cell) in ("", "text") for cell in row[:_columns_max])


def _ends_preamble(above: _Rows, names: Sequence[str], below: _Rows, widest_above: int) -> bool:
    is_apart, is_wider = not any(above[-1]), len(names) > widest_above
    if not (is_wider or (is_apart and len(names) == 2)):
        return False
    if names.count("") * 2 >= len(names) or not has_only_names(names):
        return False
    below = [row for row in below if any(row)]
    if sum(len(row) >= len(names) for row in below) * 2 < len(below):
        return False
    typed = [
        index
        for index, name in enumerate(names[:_columns_max])
        if _kind(name) and _column_kind(below, index) not in ("", "text")
    ]
    above = [row for row in above if any(row)]
    if is_wider:
        return bool(typed) or (is_apart and len(above[0]) < len(names))
    # A preamble that is as wide as the table could also be its first records, so it needs more evidence.
    has_labels = above[0][0].endswith(":") or (len(typed) > 1 and typed[0] == 0)
    return bool(typed) and has_labels and all(_kind(row[0]) == "text" for row in above)


def _filled_width(row: Sequence[str]) -> int:
    return next((len(row) - index for index, cell in enumerate(reversed(row)) if cell), 0)


def _kind(cell: str) -> str:
    """Classify a cell. The result is empty for an empty cell, and for a placeholder such as `n/a`."""
    if len(cell) > _cell_chars_max:
        return "text"
    text = to_ascii_digits(cell).strip()
    word = text.lower()
    if word in _PLACEHOLDERS:
        return ""
    if word in ("true", "false"):
        return "boolean"
    if _EMAIL_OR_URL.fullmatch(word):
        return "link"
    if looks_like_date(text):
        return "date"
    if _TIME.fullmatch(word):
        return "time"
    return "number" if looks_like_number(text) else "text"


def _cells(rows: _Rows, index: int) -> list[str]:
    return [row[index] for row in rows if index < len(row) and row[index]]


def _column_kind(rows: _Rows, index: int) -> str:
    """Return the kind that most cells of a column have."""
    kinds = Counter(filter(None, map(_kind, _cells(rows, index))))
    if not kinds:
        return ""
    [(kind, count)] = kinds.most_common(1)
    return kind if count * 2 > kinds.total() else "text"


def _has_pandas_names(row: Sequence[str]) -> bool:
    """Return whether the row is `0,1,2`, which pandas writes for unnamed columns, with or without an index column."""
    names = list(row if row[0] else row[1:])
    return names == [str(number) for number in range(len(names))]


def _has_code_like_others(row: Sequence[str], below: _Rows) -> bool:
    """Return whether a cell is a code like the others in its column, such as `SKU-001`."""
    below = [other for other in below if other != row]  # Concatenated files repeat their header.
    for index, name in enumerate(row[:_columns_max]):
        cells = _cells(below, index)
        if not cells or not name or len(name) > _cell_chars_max:
            continue
        if any(map(str.isdigit, name)) and all(
            len(cell) == len(name) and _shape(cell) == _shape(name) and not cell.isalpha() for cell in cells
        ):
            return all(_column_kind(below, other) in ("", "text") for other in range(len(row[:_columns_max])))
    return False


def _shape(cell: str) -> str:
    return _LETTER_OR_DIGIT.sub("x", cell)


def _role_of_numbers(
    row: Sequence[str], below: _Rows, indexes: Sequence[int]
) -> Literal["header", "uncertain", "data"]:
    """Decide whether the numbers at these indexes are column names, such as years, sizes or quantity breaks."""
    names = [row[index] for index in indexes]
    cells = [cell for index in indexes for cell in _cells(below, index)]
    for period in (_YEAR, _MONTH_OR_DAY):
        if all(map(period.fullmatch, names)) and not (cells and all(map(period.fullmatch, cells))):
            return "header" if len(names) > 1 else "uncertain"
    if names == ["0"] and row[-1] == "0" and cells[:1] != ["1"]:
        return "uncertain"  # pandas gives this name to the values of an unnamed series.
    steps = _steps(row, indexes)
    if not steps or 0 in steps or indexes[-1] - indexes[0] >= len(indexes):
        return "data"
    others = [_steps(other, indexes) for other in below]
    half = max(len(below), 1) / 2
    is_series = (len(set(steps)) == 1 and len(steps) > 1) or steps.count(1) * 2 > len(steps)
    if is_series and others.count(steps) < half:
        return "uncertain"
    if min(steps) < 0:
        return "data"
    notations = set(map(_notation, names))
    if cells and notations.isdisjoint(map(_notation, cells)):
        return "uncertain"
    ascending = sum(bool(other) and min(other) >= 0 for other in others)
    return "uncertain" if len(steps) > 1 and ascending <= half else "data"


def _notation(number: str) -> str:
    """Return the characters of a number other than its digits and its sign, such as a decimal point or `%`."""
    return "".join(character for character in number if character not in "-0123456789")


def _steps(row: Sequence[str], indexes: Sequence[int]) -> list[float]:
    """Return the differences between neighbouring numbers, or no differences if a cell is not a plain number."""
    found = [_PLAIN_NUMBER.fullmatch(row[index]) for index in indexes if index < len(row)]
    numbers = [float(number[1].replace(",", ".")) for number in found if number]
    if len(numbers) < len(indexes):
        return []
    return [round(second - first, 9) for first, second in pairwise(numbers)]
