"""What a run may say of a promise: held, BROKEN, or UNKNOWN where nothing in its history could have shown it broken.

A verdict is a list of reasons, [] when the promise held. Those that begin with `UNKNOWN` say why it cannot be told.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Protocol

Event = dict[str, Any]
UNKNOWN: Final = "unknown: "


class Undecided(Exception):
    """A checker met its bound of time or memory before it could tell."""


class HistoryChecker(Protocol):
    """The part of a workload that reads histories."""

    @staticmethod
    def check(events: list[Event]) -> list[str]:
        """What is wrong; [] when nothing is. Raises Undecided."""
        ...

    @staticmethod
    def seen(events: list[Event]) -> dict[str, int]:
        """How much of each kind there was to judge. Without any of one kind the verdict is unknown."""
        ...


def judge(workload: type[HistoryChecker], events: list[Event]) -> list[str]:
    """The verdict on one workload's part of a history. What is broken is certain, however little else was seen."""
    try:
        broken = workload.check(events)
    except Undecided as error:
        return [f"{UNKNOWN}{error}"]
    return broken or [
        f"{UNKNOWN}there were no {what}" for what, count in workload.seen(events).items() if not count
    ]


def word(verdict: Sequence[str]) -> str:
    """For people."""
    if not verdict:
        return "held"
    return "UNKNOWN" if all(reason.startswith(UNKNOWN) for reason in verdict) else "BROKEN"


def exit_status(verdicts: Mapping[str, Sequence[str]]) -> int:
    """0 every promise held, 1 one was broken, 2 none was, and of one it is unknown."""
    words = {word(verdict) for verdict in verdicts.values()}
    return 1 if "BROKEN" in words else 2 if "UNKNOWN" in words else 0
