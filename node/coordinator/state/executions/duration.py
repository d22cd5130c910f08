"""Defines the duration of an execution, for the API, statistics, metrics and analytics."""

from __future__ import annotations


def duration_s(created_at: float, finished_at: float) -> float:
    """Return the seconds from an execution's acceptance to its end, including all time in queues and waits.

    Both times are rounded to microseconds first, as the analytics tables store them.
    """
    return (int(finished_at * 1e6 + 0.5) - int(created_at * 1e6 + 0.5)) / 1e6
