"""The timers that `apply` sets and the leader fires."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

ROW_TIMER: Final = -4
"""The `segment` of a timer that a feature's table has set.

The part of the timer's `id` before the first "/" selects which of `TimerService.listeners` is notified.
"""
GATE_TIMER = -2
"""The pseudo-segment of the timer that admits a rate-limited execution."""
LATE_TIMER = -3
"""The pseudo-segment of the timer that notifies a trigger that its execution is late."""


class TimerKey(Struct, frozen=True, array_like=True, gc=False):
    """Identifies the deadline of an attempt or, with segment -1, of the execution."""

    id: str
    segment: int
    path: tuple[int, ...]
    attempt: int


class TimerSet(Struct, frozen=True, gc=False):
    """A request to fire `key` no earlier than `due`. If `wall` is set, `due` is wall-clock time, not cluster time."""

    key: TimerKey
    due: float
    wall: bool = False
