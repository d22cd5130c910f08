"""`Retry-After`: how long whoever refuses a request wants to be left alone (RFC 9110, section 10.2.3)."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Final

_SECONDS: Final = re.compile(r"\s*([0-9]{1,9}(?:\.[0-9]+)?)\s*(?:,|$)")  # some send fractions
_DELAY_S_MAX: Final = 10**9


def retry_after_s(headers: Mapping[str, str], now: Callable[[], datetime]) -> int:
    """Seconds, rounded up; 0 when it asks for nothing that can be read. A date counts from the answer's own."""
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
    except (ValueError, OverflowError):
        return None
    return found if found.tzinfo is not None else found.replace(tzinfo=UTC)
