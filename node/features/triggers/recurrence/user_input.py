"""Normalizes typed and pasted text, which can have invisible spaces, typographic dashes and quotes."""

from __future__ import annotations

import re
import unicodedata
from datetime import datetime, timedelta
from typing import Any, Final

from node.features.triggers.recurrence.errors import WhenInvalid

YEARS: Final = range(1970, 2500)  # Other years are assumed to be typos.

_ASCII_EQUIVALENTS: Final = str.maketrans(
    {**dict.fromkeys("‐‑‒–—―−", "-"), **dict.fromkeys("∗⁎✱", "*"), **dict.fromkeys("‘’‛", "'")}
)
_QUOTES: Final = "\"'`“”„«» \t\r\n"
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d)?)?(Z|[+-]\d\d:\d\d)?", re.ASCII)


def normalize_text(raw: Any, path: str, chars_max: int) -> str:
    """Return the text with plain punctuation and single spaces.

    Raises `WhenInvalid` if the value is not a string, is empty or is too long.
    """
    if not isinstance(raw, str):
        raise WhenInvalid(path, f"must be a quoted string, not {'null' if raw is None else str(raw)[:40]}")
    text: str = raw
    if len(text) > chars_max:
        raise WhenInvalid(path, f"has {len(text)} characters, but the limit is {chars_max}")
    if not text.isascii():
        text = unicodedata.normalize("NFKC", text).translate(_ASCII_EQUIVALENTS)
        text = "".join(each for each in text if unicodedata.category(each) != "Cf")
    text = " ".join(text.strip(_QUOTES).split())
    if not text:
        raise WhenInvalid(path, "is empty")
    return text


def read_time(raw: Any, path: str) -> datetime:
    """Parse a time such as `2027-01-04T08:00`, with optional seconds and offset. Raises `WhenInvalid`.

    A date alone means the start of that day, and 24:00 means its end.
    """
    if isinstance(raw, str) and _TIME.fullmatch(raw):
        text = raw
    elif _TIME.fullmatch(text := normalize_text(raw, path, 60).upper()) is None:
        raise WhenInvalid(path, f'must be a time such as 2027-01-04T08:00, not "{text}"')
    days = 1 if text[11:16] == "24:00" else 0
    try:
        time = datetime.fromisoformat(text[:11] + "00:00" + text[16:] if days else text) + timedelta(days)
    except ValueError, OverflowError:
        raise WhenInvalid(path, f'"{text}" is not a valid date or time') from None
    if time.year not in YEARS:
        raise WhenInvalid(path, f'the year of "{text}" must be from {YEARS[0]} to {YEARS[-1]}')
    return time
