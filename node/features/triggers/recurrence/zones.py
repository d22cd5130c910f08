"""Parses time zone names as users write them. The zones are loaded by `node/language/v2/expressions/time_zones.py`."""

from __future__ import annotations

import re
from functools import cache, lru_cache
from typing import Any, Final
from zoneinfo import ZoneInfo

from node.features.triggers.recurrence.errors import WhenInvalid
from node.features.triggers.recurrence.user_input import normalize_text
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.expressions.time_zones import zone_names, zone_of

PATH: Final = "when.zone"
CHARS_MAX: Final = 100

# These abbreviations are seasonal or ambiguous, so the most likely zone is only suggested.
_ABBREVIATIONS: Final = {
    "PST": "America/Los_Angeles",
    "PDT": "America/Los_Angeles",
    "MDT": "America/Denver",
    "CST": "America/Chicago",
    "CDT": "America/Chicago",
    "EDT": "America/New_York",
    "BST": "Europe/London",
    "CEST": "Europe/Berlin",
    "EEST": "Europe/Helsinki",
    "IST": "Asia/Kolkata",
    "JST": "Asia/Tokyo",
    "SGT": "Asia/Singapore",
    "AEST": "Australia/Sydney",
    "AEDT": "Australia/Sydney",
}
_OFFSET: Final = re.compile(r"(?:UTC|GMT)?([+-])0?(\d{1,2})(?::?00)?", re.ASCII)


def read_zone(raw: Any) -> ZoneInfo:
    """Return a time zone, also for names like `europe/berlin` and `America/New York`. Raises `WhenInvalid`."""
    return _read(raw if isinstance(raw, str) else normalize_text(raw, PATH, CHARS_MAX))


@lru_cache(1024)
def _read(raw: str) -> ZoneInfo:
    text = normalize_text(raw, PATH, CHARS_MAX)
    name = _by_lower_case().get(text.lower().replace(" ", "_"), text)
    try:
        return zone_of(name)
    except ExpressionError as error:
        hint = _hint(text)
        raise WhenInvalid(PATH, f'unknown time zone "{text}"; {hint}' if hint else str(error)) from None


def _hint(text: str) -> str:
    if zone_name := _ABBREVIATIONS.get(text.upper()) or _by_city().get(text.lower().replace(" ", "_")):
        return f'use a zone name such as "{zone_name}"'
    if offset := _OFFSET.fullmatch(text.upper()):
        fixed = f"Etc/GMT{'-' if offset[1] == '+' else '+'}{offset[2]}"
        if fixed in zone_names():  # Etc/GMT zones have the opposite sign.
            return f'use a zone name such as "Europe/Berlin", or "{fixed}" for {text} all year round'
    return ""


@cache
def _by_lower_case() -> dict[str, str]:
    return {name.lower(): name for name in sorted(zone_names())} | {"z": "UTC"}


@cache
def _by_city() -> dict[str, str]:
    places = (
        name for name in sorted(zone_names(), reverse=True) if "/" in name and not name.startswith("Etc/")
    )
    return {name.rpartition("/")[2].lower(): name for name in places}
