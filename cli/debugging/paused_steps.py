"""Finds and describes steps that are paused at breakpoints. Only the local clock is read; there is no other I/O."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final

from thaiyyal.models import Execution, Step

BREAKPOINT: Final = "breakpoint"
"""The reason code in a `why` response, and the first word of `waits_for`."""


def is_at_breakpoint(waits_for: object) -> bool:
    """Return whether the `waits_for` of a step or a `step_waiting` event names a breakpoint."""
    return str(waits_for).startswith(f"{BREAKPOINT} ")


def steps_at_breakpoints(execution: Execution) -> list[Step]:
    """Return the steps that are paused at breakpoints. The execution must have been fetched with its steps."""
    return [
        step
        for step in execution.steps or ()
        if step.status == "waiting" and is_at_breakpoint(step.waits_for)
    ]


def breakpoint_pause_text(reason: Mapping[str, Any]) -> str:
    """Format a `why` reason, such as `charge is paused at a breakpoint, since 14:02, until 15:02`."""
    step: str = reason["step"] + "".join(f"[{index}]" for index in reason["path"])
    times = [f", {word} {clock_text(reason[word])}" for word in ("since", "until") if reason[word]]
    return f"{step} is paused at a breakpoint{''.join(times)}"


def clock_text(moment: str, now: datetime | None = None) -> str:
    """Format an RFC 3339 timestamp in local time: `14:02` for today, or `2027-01-01 14:02`."""
    time = datetime.fromisoformat(moment).astimezone()
    is_today = time.date() == (now or datetime.now(UTC)).astimezone().date()
    return f"{time:%H:%M}" if is_today else f"{time:%F %H:%M}"
