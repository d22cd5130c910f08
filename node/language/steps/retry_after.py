"""Parses the `Retry-After` response header (RFC 9110, section 10.2.3)."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Final

_SECONDS: Final = re.compile(r"\s*([0-9]{1,9}(?:\.[0-9]+)?)\s*(?:,|$)")  # some servers send fractions
_DELAY_S_MAX: Final = 10**9


def retry_after_s(headers: Mapping[str, str], now: Callable[[], datetime]) -> int:
    """Return the requested delay in seconds, rounded up, or 0 if the header is missing or invalid.

    A date is measured from the response's `Date` header, or from `now` if there is none.
    """
    text = headers.get("retry-after", "")
    found = _SECONDS.match(text)
    if found is not None:
        return math.ceil(float(found[1]))
    until = _date(text)
    if until is None:
        return 0
    since = _date(headers.get("date", "")) or now()
    return min(max(0, math.ceil((until - since).total_seconds())), _DELAY_S_MAX)


def _date(text: str) -> datetime | None:
    if not text or len(text) > 40:
        return None
    try:
        found = parsedate_to_datetime(text)
    except ValueError, OverflowError:
        return None
    return found if found.tzinfo is not None else found.replace(tzinfo=UTC)
