"""Converts columns whose type is declared in the `types` option of the `parse` step.

Numbers may use the notations of people and spreadsheets: `1,50`, `1.234,50`, `$12.50`, `(5.00)`, `1.25E+01` or `１２`.
The decimal separator is inferred from the whole column. If it is ambiguous, the error names the cell.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from node.language.v2.formats.cells import InvalidCell, to_ascii_digits
from node.language.v2.formats.columns import DIGITS_MAX, plain_numbers
from node.language.v2.formats.date_columns import DATE_TYPES, convert_date_column
from node.language.values import Value, from_json, parse_float

OTHER_COLUMNS: Final = "*"
"""The key in `types` that applies to all columns that are not listed."""
_NO_VALUE: Final = frozenset({"", "null"})


def convert_column(kind: str, cells: Sequence[str]) -> Sequence[Value]:
    """Convert cells to one of the `COLUMN_TYPES`. Empty cells become null, except in text columns.

    Raises `InvalidCell` for the first cell that does not match.
    """
    if kind == "boolean":
        return [_parse_boolean(cell) for cell in cells]
    if kind in DATE_TYPES:
        return convert_date_column(kind, cells)
    if kind not in ("number", "decimal_point", "decimal_comma"):
        return cells
    return _numbers(kind, cells)


# --- Booleans -----------------------------------------------------------------------------------------------

_TRUE: Final = frozenset({"true", "yes", "1"})
_FALSE: Final = frozenset({"false", "no", "0"})


def _parse_boolean(cell: str) -> bool | None:
    word = cell.lower()
    if word in _TRUE or word in _FALSE:
        return word in _TRUE
    if cell in _NO_VALUE:
        return None
    raise InvalidCell(cell, "is neither true nor false")


# --- numbers --------------------------------------------------------------------------------------------------


def looks_like_number(cell: str) -> bool:
    """Return whether the cell is a number in any notation, with or without a currency or a percent sign."""
    found = _number_and_unit(cell)
    return found is not None and (found[1] in ("", "%") or _CURRENCY.fullmatch(found[1]) is not None)


def _numbers(kind: str, cells: Sequence[str]) -> Sequence[Value]:
    numbers = _without_units(cells)
    joined = "\n".join(numbers)
    point = _POINTS.get(kind) or _obvious_decimal_sign(joined) or _decimal_sign(cells, numbers)
    if ("." if point == "," else ",") not in joined:  # No thousands separators.
        plain = joined.replace(",", ".").split("\n")
        if len(plain) == len(cells) and (found := plain_numbers(plain, ",".join(plain))) is not None:
            return [None if value == "" else value for value in found] if "" in plain else found
    return [_number(cell, number, point) for cell, number in zip(cells, numbers, strict=True)]


_POINTS: Final = {"decimal_comma": ",", "decimal_point": "."}
_PLAIN_CHARS: Final = b"0123456789.,+-eE\n"
_PARTS: Final = re.compile(
    r"(\(?)([^0-9]*?)([.,]?[0-9](?:[0-9., ']*[0-9])?[.,]?(?:[eE][-+]?[0-9]+)?) ?(.*?)(\)?)"
)
_UNIT: Final = re.compile(r"(?:[^\W\d_]|[%‰°])[^\W\d_]*(?:/[^\W\d_]+)?[23]?")
_AROUND_NUMBER: Final = re.compile(r"([^0-9.,()+-]*)[0-9][0-9.,]*([^0-9.,()+-]*)")
_CURRENCY: Final = re.compile(
    r"[A-Z]{0,2}[$€£¥฿₫₩₹₺₽₱₪₴₦]|R|Rs\.?|kr\.?|Fr\.?|Ft|Kč|zł|AED|ARS|AUD|BGN|BRL|CAD|CHF|CLP|CNY|COP|CZK|DKK|EGP|EUR|GBP|HKD|"
    r"HUF|IDR|ILS|INR|JPY|KES|KRW|MXN|MYR|NGN|NOK|NZD|PHP|PLN|RON|RUB|SAR|SEK|SGD|THB|TRY|TWD|UAH|USD|VND|ZAR"
)


def _without_units(cells: Sequence[str]) -> Sequence[str]:
    """Strip the currency, or the unit that all cells share. Raises `InvalidCell` if two cells have different ones."""
    joined = "\n".join(cells)
    if joined.isascii() and not joined.encode().translate(None, _PLAIN_CHARS) and "-\n" not in f"{joined}\n":
        return cells
    alike = _with_one_unit(cells)
    if alike is not None:
        return alike
    numbers: list[str] = []
    first: tuple[str, str] | None = None  # a cell, and its unit
    for cell in cells:
        if cell in _NO_VALUE or (parts := _number_and_unit(cell)) is None:
            numbers.append(cell)
            continue
        number, unit = parts
        numbers.append(number)
        if first is None or (_CURRENCY.fullmatch(unit) and not first[1]):
            first = cell, unit
        elif unit != first[1] and not (not unit and _CURRENCY.fullmatch(first[1])):
            raise InvalidCell(cell, f"and {first[0]!r} in the same column have different units")
    return numbers


def _with_one_unit(cells: Sequence[str]) -> Sequence[str] | None:
    """Strip a unit that every cell writes exactly like the first. This fast path is five times faster.

    Returns None if the cells must be checked individually.
    """
    first = next((cell for cell in cells if cell not in _NO_VALUE), "")
    found = _AROUND_NUMBER.fullmatch(first)
    if found is None or _number_and_unit(first) is None:
        return None
    before, after = found.groups()
    numbers = [cell.removeprefix(before).removesuffix(after) for cell in cells]
    bare = "".join(numbers)
    sizes = len(bare) + (len(before) + len(after)) * (len(cells) - cells.count(""))
    is_plain = bare.isascii() and not bare.encode().translate(None, b"0123456789.,")
    return numbers if is_plain and sizes == sum(map(len, cells)) else None


def _number_and_unit(cell: str) -> tuple[str, str] | None:
    """Split `$12.50`, `-5 kg`, `(1,250.00)`, `5-` or `5.-` into number and unit. Return None for other text."""
    found = _PARTS.fullmatch(to_ascii_digits(cell))
    if found is None:
        return None
    opening, before, digits, after, closing = found.groups()
    signs = "".join(char for char in before if char in "+-")
    currency = before.replace(signs or " ", "", 1).strip()
    if after.endswith("-"):
        after = after[:-1].rstrip()
        bare = digits.rstrip(".,")  # `5.-` is an amount without cents, not a negative one.
        signs, digits = signs + ("-" if bare == digits else ""), bare
    if (
        bool(opening) != bool(closing)
        or len(signs + opening) > 1
        or (currency and (after or not _CURRENCY.fullmatch(currency)))
    ):
        return None
    if after and not _CURRENCY.fullmatch(after) and not _UNIT.fullmatch(after):
        return None
    return ("-" if opening else signs) + digits, currency or after


# Patterns for detecting the decimal separator.
_GROUP_SPACE: Final = re.compile("(?<=[0-9])[ '](?=[0-9]{3}(?![0-9]))")
_COMMA_IS_DECIMAL: Final = re.compile(
    r"[-+]?(?:[0-9]{1,3}(?:\.[0-9]{3})+,[0-9]+|[0-9]{1,3}(?:\.[0-9]{3}){2,})"
)
_POINT_IS_DECIMAL: Final = re.compile(
    r"[-+]?(?:[0-9]{1,3}(?:,[0-9]{3})+\.[0-9]+|[0-9]{1,3}(?:,[0-9]{3}){2,})"
)
_AMBIGUOUS_SEPARATOR: Final = re.compile(r"[-+]?[1-9][0-9]{0,2}([.,])[0-9]{3}")
_ONE_SIGN: Final = re.compile(r"[-+]?[0-9]*([.,])[0-9]*(?:[eE][-+]?[0-9]+)?")
_TWO_POINTS: Final = re.compile(r"\.[0-9]*\.")
_TWO_COMMAS: Final = re.compile(r",[0-9]*,")
_FRACTION: Final = re.compile(r",(?![0-9]{3}(?![0-9]))")


def _obvious_decimal_sign(joined: str) -> str | None:
    """Return the decimal separator if a quick scan settles it, as it does for most columns."""
    if "," not in joined:
        return None if _TWO_POINTS.search(joined) else "."
    return "," if "." not in joined and not _TWO_COMMAS.search(joined) and _FRACTION.search(joined) else None


def ambiguous_number(cell: str) -> InvalidCell:
    """Return the error for a cell such as `1,234`, whose separator may also group thousands."""
    sign = "comma" if "," in cell else "point"
    choice = '"decimal_comma" or "decimal_point"'
    return InvalidCell(cell, f'may or may not have a decimal {sign}: use {choice} instead of "number"')


def _decimal_sign(cells: Sequence[str], numbers: Sequence[str]) -> str:
    """Infer the decimal separator from the cells.

    Raises `InvalidCell` if two cells disagree, or if a cell such as `1,234` remains ambiguous.
    """
    evidence: dict[str, str] = {}
    ambiguous_cell = ""
    for cell, number in zip(cells, numbers, strict=True):
        if "," not in number and "." not in number:
            continue
        text = _GROUP_SPACE.sub("", number)
        if _AMBIGUOUS_SEPARATOR.fullmatch(text):
            ambiguous_cell = ambiguous_cell or (cell if "," in number else "")
        elif _COMMA_IS_DECIMAL.fullmatch(text):
            evidence.setdefault(",", cell)
        elif _POINT_IS_DECIMAL.fullmatch(text):
            evidence.setdefault(".", cell)
        elif (found := _ONE_SIGN.fullmatch(text)) is not None:
            evidence.setdefault(found[1], cell)
    if len(evidence) == 2:
        last = next(reversed(evidence.values()))
        other = next(iter(evidence.values()))
        raise InvalidCell(last, f"and {other!r} in the same column have different decimal signs")
    if not evidence and ambiguous_cell:
        raise ambiguous_number(ambiguous_cell)
    return next(iter(evidence), ".")


def _number(cell: str, number: str, point: str) -> Value:
    """Parse `number`, which is the content of `cell` without its unit."""
    if cell in _NO_VALUE:
        return None
    wrong = InvalidCell(cell, f"is not a number with a decimal {'point' if point == '.' else 'comma'}")
    group = "," if point == "." else "."
    whole, sign, fraction = _GROUP_SPACE.sub("", number).partition(point)
    if group in whole:
        parts = whole.lstrip("+-").split(group)
        if len(parts[0]) > 3 or any(len(part) != 3 for part in parts[1:]):
            raise wrong
        whole = whole.replace(group, "")
    text = f"{whole}.{fraction}" if sign else whole
    digits = text.lstrip("+-")
    if digits.isascii() and digits.isdecimal() and len(digits) <= DIGITS_MAX:
        return from_json(int(text))
    is_number = digits[:1] in "0123456789." and "_" not in text and "x" not in text.lower()
    value = parse_float(text) if is_number else None
    if value is None:
        raise wrong
    return value
