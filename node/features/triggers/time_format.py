"""Formats times for messages and workflow inputs."""

from __future__ import annotations

from datetime import UTC, datetime


def time_text(moment: float) -> str:
    """Format a Unix time as `2027-01-04T01:00:00Z`. Replicated text must not depend on time zone data."""
    return datetime.fromtimestamp(int(moment), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
