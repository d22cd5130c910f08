"""Connects breakpoints to the core."""

from __future__ import annotations

from node.coordinator.leader.reads.wait_explainer import (
    WaitExplainer,
    format_utc,
)
from node.coordinator.operations import (
    StepWaitReason,
)
from node.coordinator.run.retries.in_doubt_writes import in_doubt_write
from node.coordinator.run.retries.retry_tracking import child_link
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import (
    Attempt,
    Execution,
    Scope,
    Stage,
    State,
)


class BreakpointWaits(WaitExplainer):
    """Explains a step that is paused at breakpoints. It continues automatically when the last one expires."""

    def explain_attempt(
        self, state: State, x: Execution, program: Program, scope: Scope, attempt: Attempt
    ) -> StepWaitReason | None:
        stop, since = attempt.stop, attempt.since
        if stop is None or not stop.by:
            return None
        detail: dict[str, object] = {"breakpoint": stop.by[0], "breakpoints": list(stop.by)}
        # Clients warn with these two fields before an edited input changes the key or replaces the child.
        if in_doubt_write(x, program, scope, attempt.segment) is not None:
            detail["in_doubt"] = True
        if (link := child_link(x, program, attempt.segment, scope.path)) is not None:
            detail["child"] = link.execution_id
        until = max(state.breakpoints[x.tenant, id].expires_at for id in stop.by)
        return StepWaitReason(
            step=stop.step,
            path=scope.path,
            code="breakpoint",
            text=f"is held at a breakpoint, since {format_utc(since)}, until {format_utc(until)}",
            since=since,
            until=until,
            to_change=f"thaiyyal-node debug {x.id}",
            detail=detail,
        )

    def stall_of(self, x: Execution, attempt: Attempt | None) -> str:
        is_paused = attempt is not None and attempt.stage == Stage.BREAKPOINT
        return "is paused at a breakpoint" if is_paused else ""
