"""Reads the delay that a service requests before a retry, and attaches it to a step's error."""

from __future__ import annotations

import math
import re
import time
from collections.abc import Mapping
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import Final

from thaiyyal import StepFailed

_NUMBER: Final = re.compile(r"\s*([0-9]{1,13}(?:\.[0-9]+)?)\s*(?:,|$)")
_MILLISECOND_HEADERS: Final = ("retry-after-ms", "x-ms-retry-after-ms", "x-amz-retry-after")
_UNIX_TIME_MIN: Final = 10**9


def with_retry_after[E: StepFailed](error: E, seconds: float) -> E:
    """Set the minimum delay before the next attempt, and return the error."""
    error.retry_after_s = seconds
    return error


def requested_delay_s(headers: Mapping[str, str]) -> int:
    """Return the seconds that the response headers ask a client to wait, or 0. Header names are in lower case."""
    # A point in time is compared with the server's clock, which may differ from the node's.
    now = _unix_time(headers.get("date", "")) or time.time()
    text = headers.get("retry-after", "")
    seconds = max(_number(headers.get(name, "")) for name in _MILLISECOND_HEADERS) / 1000
    seconds = seconds or _number(text) or max(_unix_time(text) - now, 0)
    if is_quota_exhausted(headers):
        # GitHub sends a Unix time. Other services send Unix milliseconds, or the remaining seconds.
        reset = _number(headers.get("x-ratelimit-reset", ""))
        reset = reset / 1000 if reset >= 1000 * _UNIX_TIME_MIN else reset
        seconds = max(seconds, reset - now if reset >= _UNIX_TIME_MIN else reset)
    return math.ceil(seconds)


def is_quota_exhausted(headers: Mapping[str, str]) -> bool:
    """Return whether the response says that no requests are left in the current rate limit window."""
    return headers.get("x-ratelimit-remaining") == "0"


def _number(text: str) -> float:
    found = _NUMBER.match(text)
    return float(found[1]) if found else 0


def _unix_time(text: str) -> float:
    try:
        date = parsedate_to_datetime(text[:40])
    except ValueError, OverflowError:
        return 0
    return date.replace(tzinfo=date.tzinfo or UTC).timestamp()
