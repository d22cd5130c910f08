"""Times as texts, for people and workflows."""

from __future__ import annotations

from datetime import UTC, datetime


def time_text(moment: float) -> str:
    """Unix seconds as `2027-01-04T01:00:00Z`. In UTC: what is in the log must not depend on rules of time zones."""
    return datetime.fromtimestamp(int(moment), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
