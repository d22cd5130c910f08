"""Checks the durations that a workflow function gives to its timers."""

from __future__ import annotations

from datetime import timedelta
from numbers import Real
from typing import Any, Final

timer_s_max: Final = 3e9
"""The duration from which a timer never fires, which is about 95 years."""
_FLOAT_MAX: Final = 1e300


def loop_seconds(duration: Any) -> Any:
    """Return a duration for asyncio, to which a negative or an infinite one is meaningful."""
    if not isinstance(duration, (float, int, Real)):
        raise TypeError(f"the duration must be a number of seconds, not {type(duration).__name__}")
    if duration != duration:
        raise ValueError("the duration must be a number of seconds, not NaN")
    return max(min(duration, _FLOAT_MAX), -_FLOAT_MAX)


def sleep_seconds(duration: Any, version: int) -> float:
    """Return the seconds of `ctx.sleep`. A function of version 1 may sleep forever, and for `True` seconds."""
    seconds = duration.total_seconds() if isinstance(duration, timedelta) else duration
    if not isinstance(seconds, int | float) or (version > 1 and isinstance(seconds, bool)):
        kind = type(seconds).__name__
        raise TypeError(f"the duration of ctx.sleep() must be a number of seconds or a timedelta, not {kind}")
    if version > 1 and loop_seconds(seconds) >= timer_s_max:
        raise ValueError(
            "the duration of ctx.sleep() must be below 95 years; to wait without a limit, use a signal"
        )
    return seconds
