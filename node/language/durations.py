"""Parses and formats durations in Go's syntax, as integer nanoseconds.

Language version 2 also accepts days (of 24 hours) and weeks.
"""

from __future__ import annotations

import re

_UNITS_NS = {
    "ns": 1,
    "us": 1_000,
    "µs": 1_000,  # U+00B5 micro sign
    "μs": 1_000,  # U+03BC Greek mu
    "ms": 1_000_000,
    "s": 1_000_000_000,
    "m": 60_000_000_000,
    "h": 3_600_000_000_000,
    "d": 86_400_000_000_000,
    "w": 604_800_000_000_000,
}
_PART = re.compile(r"(\d*)(?:\.(\d*))?(ns|us|µs|μs|ms|s|m|h)", re.ASCII)
_PART_OR_DAYS = re.compile(rf"{_PART.pattern[:-1]}|d|w)", re.ASCII)
_DIGITS = re.compile(r"\d+", re.ASCII)
_INT = re.compile(r"[+-]?\d+", re.ASCII)
_INT64_MAX = (1 << 63) - 1


class DurationInvalid(ValueError):
    """A string is not a valid duration. The message matches the original Go engine's."""


def parse_go_duration(text: str, syntax: re.Pattern[str] = _PART) -> int | None:
    """Parse a Go duration (`300ms`, `1h30m`, `-1.5h`, `0`) into nanoseconds. Return None if Go rejects it."""
    rest = text
    negative = False
    if rest[:1] in ("+", "-"):
        negative = rest[0] == "-"
        rest = rest[1:]
    if rest == "0":
        return 0
    if not rest:
        return None
    total = 0
    while rest:
        part = syntax.match(rest)
        if part is None:
            return None
        whole, fraction, unit = part[1], part[2], part[3]
        if not whole and not fraction:
            return None
        whole = whole.lstrip("0")
        if len(whole) > 19:  # This overflows int64, and `int()` rejects thousands of digits.
            return None
        size = _UNITS_NS[unit]
        total += int(whole or "0") * size
        if fraction:
            total += int(int(fraction) * (size / 10 ** len(fraction))) if len(fraction) <= 18 else 0
        if total > _INT64_MAX + negative:
            return None
        rest = rest[part.end() :]
    return -total if negative else total


def parse_duration(text: str) -> int:
    """Parse a Go duration, or a bare number of milliseconds, into nanoseconds. Raises `DurationInvalid`."""
    nanoseconds = parse_go_duration(text)
    if nanoseconds is None and _INT.fullmatch(text) and len(text) <= 20 and abs(int(text)) <= _INT64_MAX:
        return int(text) * 1_000_000
    if nanoseconds is None:
        raise DurationInvalid(f"invalid duration format: {text} (use formats like '5s', '10m', '1h')")
    return nanoseconds


def parse_duration_or_days(text: str) -> int:
    """Parse a duration like `parse_duration`, and also accept `3d`, `2w` and `1w2d12h`.

    Raises `DurationInvalid` with a user-facing message.
    """
    nanoseconds = parse_go_duration(text, _PART_OR_DAYS)
    if nanoseconds is not None:
        return nanoseconds
    try:
        return parse_duration(text)
    except DurationInvalid:
        if parse_go_duration(_DIGITS.sub("1", text), _PART_OR_DAYS) is not None:
            raise DurationInvalid(f"{text[:40]!r} is longer than 292 years") from None
        raise DurationInvalid(f"write 5s, 1h30m, 3d or 2w, not {text[:40]!r}") from None


def format_duration(nanoseconds: int) -> str:
    """Format a duration as Go does: `1h30m0s`, `1.5s`, `250µs`, `0s`."""
    if nanoseconds == 0:
        return "0s"
    sign = "-" if nanoseconds < 0 else ""
    size = abs(nanoseconds)
    if size < 1_000:
        return f"{sign}{size}ns"
    if size < 1_000_000:
        return f"{sign}{_decimal(size, 1_000)}µs"
    if size < 1_000_000_000:
        return f"{sign}{_decimal(size, 1_000_000)}ms"
    minutes, rest = divmod(size, 60_000_000_000)
    seconds = _decimal(rest, 1_000_000_000) + "s"
    if not minutes:
        return sign + seconds
    hours, minutes = divmod(minutes, 60)
    return f"{sign}{hours}h{minutes}m{seconds}" if hours else f"{sign}{minutes}m{seconds}"


def _decimal(count: int, unit: int) -> str:
    whole, rest = divmod(count, unit)
    if not rest:
        return str(whole)
    return f"{whole}.{rest:0{len(str(unit)) - 1}d}".rstrip("0")


def duration_s(value: object) -> float | None:
    """Convert a number of seconds, or a string such as "1h30m" or "3d", to seconds. Return None if invalid."""
    if type(value) is int or type(value) is float:
        return float(value) if abs(value) < 2**53 else None
    if type(value) is not str:
        return None
    try:
        return parse_duration_or_days(value) / 1e9
    except DurationInvalid:
        return None
