"""Parses the interval of `every`, such as `15m`, `2w` or `3mo`: elapsed time, or calendar days or months."""

from __future__ import annotations

import re
from typing import Any, Final, NamedTuple

from node.features.triggers.recurrence.errors import WhenInvalid
from node.features.triggers.recurrence.user_input import normalize_text

PATH: Final = "when.every"


class RecurrenceInterval(NamedTuple):
    """An interval with exactly one non-zero field. Weeks are stored as days, and years as months."""

    seconds: int = 0
    days: int = 0
    months: int = 0


_MAX: Final = RecurrenceInterval(3653 * 86_400, 3653, 120)  # ten years
_UNITS: Final = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), RecurrenceInterval(seconds=1)),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), RecurrenceInterval(seconds=60)),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), RecurrenceInterval(seconds=3600)),
    **dict.fromkeys(("d", "day", "days"), RecurrenceInterval(days=1)),
    **dict.fromkeys(("w", "wk", "wks", "week", "weeks"), RecurrenceInterval(days=7)),
    **dict.fromkeys(("mo", "mos", "mth", "month", "months"), RecurrenceInterval(months=1)),
    **dict.fromkeys(("y", "yr", "yrs", "year", "years"), RecurrenceInterval(months=12)),
}
_PART: Final = re.compile(r"(\d{0,9}) ?([a-z]+)", re.ASCII)
_FORMS: Final = "write 15m, 6h, 1d, 2w, 3mo or 1y"


def parse_interval(raw: Any) -> RecurrenceInterval:
    """Parse an interval such as `15m`, `15 minutes`, `1h30m`, `week` or `PT15M`. Raises `WhenInvalid`."""
    text = normalize_text(raw, PATH, 60)
    if re.fullmatch(r"\d+M", text):
        raise WhenInvalid(PATH, f'write {text[:-1]}m for minutes or {text[:-1]}mo for months, not "{text}"')
    parts = _PART.findall(_normalize(text))
    if (
        not parts
        or _PART.sub("", _normalize(text)).strip(" ,")
        or any(unit not in _UNITS for _, unit in parts)
    ):
        raise WhenInvalid(PATH, f'{_FORMS}, not "{text}"')
    sums = RecurrenceInterval(
        *(sum(int(count or 1) * _UNITS[unit][kind] for count, unit in parts) for kind in range(3))
    )
    if sum(map(bool, sums)) > 1:
        rest = "hours and smaller units measure elapsed time, while days and months follow the calendar"
        raise WhenInvalid(PATH, f'"{text}" mixes incompatible units: {rest}')
    if not any(sums) or sums.seconds % 60:
        raise WhenInvalid(PATH, f'"{text}" is not a whole number of minutes; the minimum is 1m')
    if any(size > limit for size, limit in zip(sums, _MAX, strict=True)):
        raise WhenInvalid(PATH, f'"{text}" is longer than ten years')
    return sums


def _normalize(text: str) -> str:
    """Convert to lowercase counts and units. In ISO 8601, M means months before the T and minutes after it."""
    if re.fullmatch(r"P[\dTYMWDHS]+", text) is None:
        return text.lower().removeprefix("every ")
    days, _, time = text[1:].partition("T")
    return (days.replace("M", "mo") + time).lower()
