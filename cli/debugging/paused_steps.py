"""Steps that are held at breakpoints, as commands tell of them. Pure, but for the reader's clock."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any, Final

from thaiyyal.client import Execution, Step

BREAKPOINT: Final = "breakpoint"
"""The code of the reason in `why`, and the first word of `waits_for`."""


def is_at_breakpoint(waits_for: object) -> bool:
    """Of a step, or of the event `step_waiting`."""
    return str(waits_for).startswith(f"{BREAKPOINT} ")


def steps_at_breakpoints(execution: Execution) -> list[Step]:
    """Of one that was asked for with its steps."""
    return [
        step
        for step in execution.steps or ()
        if step.status == "waiting" and is_at_breakpoint(step.waits_for)
    ]


def breakpoint_pause_text(reason: Mapping[str, Any]) -> str:
    """`charge is held at a breakpoint, since 14:02, until 15:02`, of a reason of `why`."""
    step: str = reason["step"] + "".join(f"[{index}]" for index in reason["path"])
    times = [f", {word} {clock_text(reason[word])}" for word in ("since", "until") if reason[word]]
    return f"{step} is held at a breakpoint{''.join(times)}"


def clock_text(moment: str, now: datetime | None = None) -> str:
    """`14:02` of an RFC 3339 time, on the reader's clock; on another day, `2027-01-01 14:02`."""
    time = datetime.fromisoformat(moment).astimezone()
    is_today = time.date() == (now or datetime.now(UTC)).astimezone().date()
    return f"{time:%H:%M}" if is_today else f"{time:%F %H:%M}"
