"""Parses query parameters that hold a time, such as `since` and `until`."""

from __future__ import annotations

import time

from node.api.responses.problems import invalid_query
from node.language.request_times import parse_time


def parse_time_parameter(name: str, text: str) -> float:
    """Parse a date, a time or a duration before now into Unix time. The default zone is UTC. Raises ApiError."""
    try:
        return parse_time(text, now=time.time())
    except ValueError, OverflowError:
        raise invalid_query(
            name, f"must be a date or a timestamp, such as 2026-11-01T08:00Z, got {text[:50]!r}"
        ) from None
