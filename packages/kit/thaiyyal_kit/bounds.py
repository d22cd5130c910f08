"""Limits the size of a result. A larger result is paginated or rejected, and never silently truncated."""

from __future__ import annotations

from typing import Any, Final

from thaiyyal import StepFailed
from thaiyyal_kit.effects import no_effect

rows_max: Final = 10_000
result_bytes_max: Final = 8 << 20


def invalid(text: str) -> StepFailed:
    """Return the error for an invalid field, detected before anything was sent."""
    return no_effect(StepFailed(text, code="invalid_data", retryable=False))


def too_large(what: str, advice: str) -> StepFailed:
    text = f"{what} has more than {rows_max:,} rows or {result_bytes_max >> 20} MiB: {advice}"
    return StepFailed(text, code="result_too_large", retryable=False)


def check_limit(limit: int | None) -> None:
    if limit is not None and not 1 <= limit <= rows_max:
        raise invalid(f"limit is {limit}: give a number from 1 to {rows_max:,}")


def size_of(value: Any) -> int:
    """Estimate the serialized size of a value in bytes, erring on the high side."""
    if isinstance(value, str):
        return 5 + (len(value) if value.isascii() else len(value.encode(errors="replace")))
    if isinstance(value, bytes):
        return 16 + len(value)
    if isinstance(value, dict):
        return 5 + sum(map(size_of, value)) + sum(map(size_of, value.values()))
    if isinstance(value, list | tuple):
        return 5 + sum(map(size_of, value))
    return 12


class Room:
    """Tracks the remaining rows and bytes of a result that has at most `limit` rows."""

    def __init__(self, limit: int | None = None) -> None:
        check_limit(limit)
        self._rows, self._bytes = limit or rows_max, result_bytes_max

    def takes(self, row: Any) -> bool:
        """Count the row, and return whether it fits. Once a row does not fit, no later row does."""
        self._rows -= 1
        self._bytes -= size_of(row)
        return self._rows >= 0 and self._bytes >= 0
