"""Writes rows as CSV that programs and spreadsheets read back unchanged.

Cells are processed by column, because values of one type can be formatted and scanned in bulk.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from node.language.v2.expressions.operators import json_text, scalar_text
from node.language.values import Value

_BLOCK_ROWS: Final = 1000
_NEEDS_QUOTES: Final = re.compile(r'["\r\n]|^\s|\s$|^\\\.$')
"""Matches content other than the delimiter that needs quotes.

Readers trim the spaces around a cell, and a backslash followed by a dot ends the data of a PostgreSQL COPY.
"""

_FORMULA: Final = re.compile(r"[=@\t\r]|[+-](?![0-9][0-9 .,]*$|[+-]*$)")
"""Matches text that a spreadsheet runs as a formula. A sign before only digits (-5, +49 30 1234) is safe."""
_EMBEDDED_FORMULA: Final = re.compile(r'[,;\t](?:[^\S\t]|")*+[=@+-]')
"""Matches a formula that would get its own cell if a spreadsheet split the line at another delimiter."""
_ENCLOSED_FORMULA: Final = {
    other: re.compile(rf"{other}(?=(?:[=@]|[+-](?![0-9 .,+-]*[{other}\r\n]))[^{other}\r\n]*[{other}\r\n])")
    for other in ",;"
}
"""Matches the start of a formula that also ends inside the cell. A spreadsheet that splits at this other delimiter
ignores the cell's quotes, and runs the formula."""
_FORMULA_AFTER_LINE_BREAK: Final = re.compile(r"(?<=[\r\n])(?==[^\r\n]*\w|[@+-][^\r\n]*\w[(|])")
"""Matches the start of a formula in a later line of a cell, which such a spreadsheet reads as a row. A line that starts
with a sign or `@` counts only if it calls a function or a program, so that lists and mentions are not changed."""
_MAY_BE_SPECIAL: Final = ("\n=", "\n@", "\n+", "\n-", "\n\\.", "\r")


def columns_of(rows: Iterable[dict[str, Value]]) -> list[str]:
    """Return all keys of the rows, in order of first appearance."""
    return list(dict.fromkeys(key for row in rows for key in row))


def write_table(
    rows: Sequence[dict[str, Value]],
    columns: Sequence[str],
    *,
    delimiter: str,
    header: bool,
    guard_formulas: bool,
) -> str:
    """Format rows as CSV. With `guard_formulas`, text that a spreadsheet would run gets a `'` prefix."""
    cells = _CellFormatter(delimiter, guard_formulas)
    lines = [delimiter.join(map(cells.text, columns)) or '""'] if header else []
    for at in range(0, len(rows), _BLOCK_ROWS):
        block = rows[at : at + _BLOCK_ROWS]
        table = [cells.texts([row.get(name) for row in block]) for name in columns]
        lines += map(delimiter.join, zip(*table, strict=True))
    if len(columns) == 1:
        lines = [line or '""' for line in lines]  # Readers skip empty lines.
    return "\n".join([*lines, ""])


@dataclass(frozen=True, slots=True)
class _CellFormatter:
    """Formats values as CSV cells."""

    delimiter: str
    guard_formulas: bool

    def text(self, value: Value) -> str:
        if value is None:
            return ""
        text = scalar_text(value if type(value) is not float else value + 0.0)  # -0 is 0
        text = json_text(value) if text is None else text
        if self.guard_formulas and type(value) is str and _FORMULA.match(text):
            text = f"'{text}"
        hides_formula = self.guard_formulas and _EMBEDDED_FORMULA.search(text)
        if hides_formula and type(value) is str:
            for other, formula in _ENCLOSED_FORMULA.items():
                text = text if other == self.delimiter else formula.sub(f"{other}'", text)
        if self.guard_formulas and type(value) is str and ("\n" in text or "\r" in text):
            text = _FORMULA_AFTER_LINE_BREAK.sub("'", text)
        if hides_formula or self.delimiter in text or _NEEDS_QUOTES.search(text):
            text = '"' + text.replace('"', '""') + '"'
        return text

    def texts(self, values: Sequence[Value]) -> Sequence[str]:
        """Format many values in bulk. The result equals `text` for each, but is much faster."""
        kinds = set(map(type, values))
        if len(kinds) == 1:
            return self._of_kind(kinds.pop(), values)
        written: dict[type, Iterator[str]] = {
            kind: iter(self._of_kind(kind, [value for value in values if type(value) is kind]))
            for kind in kinds
        }
        return [next(written[type(value)]) for value in values]

    def _of_kind(self, kind: type, values: Sequence[Value]) -> Sequence[str]:
        texts = self._plain(values) if kind is str else _plain_numbers(values) if kind is float else None
        if texts is None or (kind is float and self.delimiter in "-.0123456789"):
            return [self.text(value) for value in values]
        return texts

    def _plain(self, texts: Sequence[str]) -> Sequence[str] | None:
        """Format strings in bulk, or return None if some may be formulas or have surrounding spaces."""
        joined = "\n".join(texts)
        padded = f"\n{joined}\n"
        if any(special in padded for special in _MAY_BE_SPECIAL) or list(map(str.strip, texts)) != texts:
            return None
        if self.guard_formulas and _EMBEDDED_FORMULA.search(joined):
            return None
        delimiter = self.delimiter
        if delimiter not in joined and '"' not in joined and joined.count("\n") == len(texts) - 1:
            return texts
        return [
            '"' + text.replace('"', '""') + '"' if delimiter in text or '"' in text or "\n" in text else text
            for text in texts
        ]


def _plain_numbers(numbers: Sequence[float]) -> Sequence[str] | None:
    """Format numbers in bulk with a JSON encoder, or return None if some need a different format."""
    text = f"{msgspec.json.encode(numbers).decode()[1:-1]},"
    if "e" in text or "-0.0," in text or "null" in text:
        return None
    return text.replace(".0,", ",")[:-1].split(",")
