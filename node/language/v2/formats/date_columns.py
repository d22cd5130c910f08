"""Converts columns that are declared as dates to strings such as `2026-01-31`, like dates in Excel files.

A date may have the day or the month first, or be a spreadsheet's serial day number. The order is inferred from the
whole column. If it is ambiguous, the error names the cell.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from datetime import date, time, timedelta
from typing import Final

from node.language.v2.formats.cells import InvalidCell, to_ascii_digits
from node.language.values import Value

DATE_TYPES: Final = ("date", "day_first", "month_first")

_TIME: Final = (
    r"(?:[T ,]\ *(?P<hour>[0-9]{1,2}):(?P<minute>[0-9]{2})(?P<rest>:[0-9]{2}(?:\.[0-9]+)?)?\ ?(?P<half>[AaPp][Mm])?"
    r"\ ?(?P<zone>Z|[+-][0-9]{2}:?[0-9]{2})?)?"
)
_YEAR: Final = "([0-9]{4}|[0-9]{2})"
_CENTURY_PIVOT: Final = 69  # As in POSIX, two-digit years are in the range from 1969 to 2068.
_YEAR_FIRST: Final = re.compile(rf"([0-9]{{4}})[-/.]([0-9]{{1,2}})[-/.]([0-9]{{1,2}}){_TIME}")
_YEAR_LAST: Final = re.compile(rf"([0-9]{{1,2}})([-/.])\ ?([0-9]{{1,2}})\2\ ?{_YEAR}{_TIME}")
_DAY_NAMED: Final = re.compile(rf"([0-9]{{1,2}})[-. ]\ ?([A-Za-z]{{3,9}})[-., ]\ ?{_YEAR}{_TIME}")
_NAMED_DAY: Final = re.compile(rf"([A-Za-z]{{3,9}})\.?\ ([0-9]{{1,2}}),?\ {_YEAR}{_TIME}")
_SERIAL: Final = re.compile(r"[0-9]{1,7}(?:\.[0-9]+)?")
_DAY_0, _SERIAL_MIN, _SERIAL_MAX = date(1899, 12, 30), 61, 2_958_465
"""The epoch and range of Excel's serial dates, which are correct from 1 March 1900."""
_MONTHS: Final = [
    "january", "february", "march", "april", "may", "june",
    "july", "august", "september", "october", "november", "december",
]  # fmt: skip


def convert_date_column(kind: str, cells: Sequence[str]) -> list[Value]:
    """Convert cells to ISO dates. Raises `InvalidCell` for the first invalid or ambiguous one."""
    try:
        # This fast path is three times faster.
        if list(map(str, map(date.fromisoformat, cells))) == list(cells):
            return list(cells)
    except ValueError:
        pass  # Not all cells are ISO dates.
    texts = [to_ascii_digits(cell).strip() for cell in cells]
    is_day_first = _is_day_first(cells, texts) if kind == "date" else kind == "day_first"
    return [
        _date(cell, text, is_day_first, kind != "date") if text and text != "null" else None
        for cell, text in zip(cells, texts, strict=True)
    ]


def looks_like_date(text: str) -> bool:
    """Return whether the text is written like a date. The day and the month are not validated."""
    if _YEAR_FIRST.fullmatch(text) or _YEAR_LAST.fullmatch(text):
        return True
    name = (
        found[2]
        if (found := _DAY_NAMED.fullmatch(text))
        else (found := _NAMED_DAY.fullmatch(text)) and found[1]
    )
    return name is not None and any(month.startswith(name.lower()) for month in _MONTHS)


def _is_day_first(cells: Sequence[str], texts: Sequence[str]) -> bool:
    """Infer whether the day comes first. Raises `InvalidCell` if cells disagree or one remains ambiguous."""
    evidence: dict[bool, str] = {}
    ambiguous_cell = ""
    for cell, first, second in _ambiguous(cells, texts):
        if first > 12 or second > 12:
            evidence.setdefault(first > 12, cell)
        elif first != second:
            ambiguous_cell = ambiguous_cell or cell
    if len(evidence) == 2:
        other, last = evidence.values()
        raise InvalidCell(last, f"and {other!r} in the same column have day and month in different order")
    if not evidence and ambiguous_cell:
        choice = '"day_first" or "month_first"'
        raise InvalidCell(
            ambiguous_cell, f'could have the day or the month first: use {choice} instead of "date"'
        )
    return next(iter(evidence), True)


def _ambiguous(cells: Sequence[str], texts: Sequence[str]) -> Iterator[tuple[str, int, int]]:
    for cell, text in zip(cells, texts, strict=True):
        found = _YEAR_LAST.fullmatch(text)
        if found is not None and found[2] != ".":  # Dates with dots always have the day first.
            yield cell, int(found[1]), int(found[3])


def _date(cell: str, text: str, is_day_first: bool, is_order_declared: bool) -> str:
    def year(digits: str) -> int:
        if len(digits) == 4:
            return int(digits)
        if not is_order_declared:
            raise InvalidCell(
                cell, 'has a two-digit year: use "day_first" or "month_first" instead of "date"'
            )
        return int(digits) + (1900 if int(digits) >= _CENTURY_PIVOT else 2000)

    try:
        if found := _YEAR_FIRST.fullmatch(text):
            day = date(int(found[1]), int(found[2]), int(found[3]))
        elif found := _YEAR_LAST.fullmatch(text):
            first, second = int(found[1]), int(found[3])
            is_swapped = not is_day_first and found[2] != "."
            day = date(year(found[4]), *((first, second) if is_swapped else (second, first)))
        elif found := _DAY_NAMED.fullmatch(text):
            day = date(year(found[3]), _month(found[2]), int(found[1]))
        elif found := _NAMED_DAY.fullmatch(text):
            day = date(year(found[3]), _month(found[1]), int(found[2]))
        elif _SERIAL.fullmatch(text) and _SERIAL_MIN <= float(text) <= _SERIAL_MAX:
            return _from_excel_serial(float(text))
        else:
            raise ValueError
        return day.isoformat() + _time(found)
    except InvalidCell:
        raise
    except ValueError, StopIteration:
        raise InvalidCell(cell, "is not a date such as 2026-01-31, 31.01.2026 or 31 Jan 2026") from None


def _month(name: str) -> int:
    return next(number for number, month in enumerate(_MONTHS, 1) if month.startswith(name.lower()))


def _time(found: re.Match[str]) -> str:
    if found["hour"] is None:
        return ""
    hour = int(found["hour"])
    if found["half"]:
        hour = hour % 12 + (12 if found["half"].lower() == "pm" else 0)
    text = f"T{hour:02d}:{found['minute']}{found['rest'] or ':00'}{found['zone'] or ''}"
    time.fromisoformat(text[1:])  # raises ValueError for 25:00
    return text


def _from_excel_serial(days: float) -> str:
    whole, seconds = divmod(round(days * 86400), 86400)
    day = (_DAY_0 + timedelta(days=whole)).isoformat()
    return f"{day}T{seconds // 3600:02d}:{seconds // 60 % 60:02d}:{seconds % 60:02d}" if seconds else day
