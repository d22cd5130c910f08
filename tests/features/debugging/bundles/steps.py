"""Step types that write their input to logs, meters, heartbeats, errors and results."""

from __future__ import annotations

from typing import Any

from thaiyyal import StepContext, StepFailed, step_type


@step_type("tells", effect="read")
async def tells(_: Any = None, *, said: dict[str, Any], ctx: StepContext) -> Any:
    ctx.log(said["line"], about=said["field"])
    ctx.meter(said["meter"], said["amount"])
    if ctx.attempt == 1:
        ctx.heartbeat(said["heartbeat"])
        raise StepFailed(f"try again, {said['error']}", code=said["code"])
    return said["result"]


@step_type("refuses", effect="read")
def refuses(given: Any = None) -> None:
    raise StepFailed(f"not {given}", retryable=False)
