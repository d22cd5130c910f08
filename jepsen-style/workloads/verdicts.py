"""The verdicts on a guarantee: held, BROKEN, or UNKNOWN if the history could not have revealed a violation.

A verdict is a list of reasons, which is empty if the guarantee held. Reasons with the prefix `UNKNOWN` explain why the
result is inconclusive.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

Event = dict[str, Any]
UNKNOWN: Final = "unknown: "


class Undecided(Exception):
    """A checker reached its time or memory limit without a result."""


class HistoryChecker(Protocol):
    """The part of a workload that reads histories."""

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """Return a message for each violation. Raises `Undecided`."""
        ...

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        """Count the evidence of each kind. If any count is zero, the verdict is unknown."""
        ...


def judge(workload: type[HistoryChecker], events: list[Event]) -> list[str]:
    """Return the verdict on one workload's events. A violation counts however little other evidence there is."""
    try:
        broken = workload.check(events)
    except Undecided as error:
        return [f"{UNKNOWN}{error}"]
    return broken or [
        f"{UNKNOWN}there were no {what}" for what, count in workload.seen(events).items() if not count
    ]


def word(verdict: Sequence[str]) -> str:
    """Return "held", "UNKNOWN", or "BROKEN"."""
    if not verdict:
        return "held"
    return "UNKNOWN" if all(reason.startswith(UNKNOWN) for reason in verdict) else "BROKEN"


def exit_status(verdicts: Mapping[str, Sequence[str]]) -> int:
    """Return 0 if all guarantees held, 1 if any was broken, and otherwise 2 for an unknown verdict."""
    words = {word(verdict) for verdict in verdicts.values()}
    return 1 if "BROKEN" in words else 2 if "UNKNOWN" in words else 0
