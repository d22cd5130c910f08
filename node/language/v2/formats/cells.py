"""Errors and helpers that all declared column types share."""

from __future__ import annotations

import unicodedata
from typing import Final

_SIGNS: Final = str.maketrans("\u2212\u2013\u2014\u2019", "---'")


class InvalidCell(ValueError):
    """A cell does not match the type that `types` declares for its column."""

    def __init__(self, cell: str, reason: str) -> None:
        super().__init__(reason)
        self.cell = cell
        self.reason = reason


class ResultTooLarge(Exception):
    """Reading has stopped because the result is certain to exceed its size limit."""


def to_ascii_digits(cell: str) -> str:
    """Convert digits, spaces and signs from other scripts and word processors to ASCII."""
    if cell.isascii():
        return cell
    text = unicodedata.normalize("NFKC", cell).translate(_SIGNS)
    return "".join([str(unicodedata.decimal(char, char)) for char in text])
