"""Explains why an execution's steps are not progressing, and what would change that.

Each open step has exactly one reason. A step that has not been reached names the steps that it waits for.
`StepWaitReason.code` is stable and listed in docs/reference/api.md, while the texts are only for display.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.api.shared.writes.report import report_writes, with_writes
from node.coordinator.leader.reads.views import status_of
from node.coordinator.leader.reads.wait_explainer import WaitExplainer, format_span, format_utc
from node.coordinator.operations import ExecutionExplanation, Status, StepWaitReason
from node.coordinator.prediction.step_stats import DurationQuantiles
from node.coordinator.run.commands.operations import format_place
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.retries.loop_progress import CANNOT_CONTINUE
from node.coordinator.run.retries.revival import why_writes_would_repeat
from node.coordinator.state.executions.execution import PHASE_MASK, Execution, Gate, Scope, SegmentPhase
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.state import State
from node.features.executions.explanations.cleanup import (
    cleanup_reasons,
    explain_cleanup,
    explain_ended_cleanup,
    explain_futile_retry,
)
from node.features.executions.explanations.forks import with_forks
from node.features.executions.explanations.functions import (
    explain_function,
    explain_futile_function_retry,
    failing_call,
    function_reason,
    history_warning,
    with_location,
)
from node.features.executions.explanations.leader_view import LeaderView
from node.features.executions.explanations.leftovers import leftover_reasons
from node.features.executions.explanations.restarts import restart_reason
from node.features.executions.explanations.slot_holders import explain_turn, held_up_text, holders_text
from node.features.executions.explanations.start_waits import explain_pending_start
from node.features.executions.explanations.step_waits import explain_attempt
from node.features.executions.explanations.wording import CLUSTER_PAUSED, RESUME_CLUSTER, format_count

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


REASONS_MAX: Final = 200
"""Maximum number of reasons in one response. A loop may run 10,000 iterations, which nobody would read."""
_SLOW_PERCENTILES: Final = (99, 95, 90)
"""An attempt is reported as slow when it exceeds one of these percentiles of past durations."""


async def explain_execution(coordinator: Coordinator, execution_id: str) -> ExecutionExplanation:
    """Explain the execution's current status. Raises NotFound."""
    x = coordinator.executions.live(execution_id)
    if x is None:
        x, plan = await coordinator.executions.ended(execution_id)
        why, program = _explain_ended(x), Program(plan)
        if why.to_change and (problem := why_writes_would_repeat(coordinator.state, x, program)):
            why = replace(why, to_change=problem)
        clauses, to_change = explain_ended_cleanup(x, program, why.to_change)
        why = replace(why, text=why.text + clauses, to_change=to_change)
        if x.status == "failed" and x.error is not None:
            step, path = failing_call(x) or (x.error.node or "", x.error.path)
            why = replace(why, failed_step=step, failed_path=path)
        if futile := explain_futile_retry(x, program) or explain_futile_function_retry(x, program):
            why = replace(why, reasons=[futile], to_change="")
        why = replace(why, reasons=[*why.reasons, *leftover_reasons(x, program)])
    else:
        state, status = coordinator.state, status_of(x, coordinator.executions.is_running)
        why, program = (
            _explain_live(state, x, LeaderView(coordinator), status),
            state.definitions[x.plan].program,
        )
    report = await report_writes(coordinator, x, program)
    if report.resent and why.to_change == f"thaiyyal-node executions retry {x.id}":
        advice = f"resolve each write, or, if the service honours idempotency keys: {why.to_change} --resend-unknown"
        why = replace(why, to_change=advice)
    retained = x.retry_state.retained_keys.values() if x.retry_state is not None else ()
    if x.status == "failed" and (
        late := [format_place(each.step, each.path) for each in retained if each.late]
    ):
        text = f"The write {late[0]} has since reported that it succeeded, so a retry does not send it again."
        why = replace(why, text=f"{why.text.rstrip('.')}. {text}")
    return with_writes(await with_forks(coordinator, x, program, why), report)


def _explain_live(state: State, x: Execution, view: LeaderView, status: Status) -> ExecutionExplanation:
    """Explain what a live execution is waiting for."""
    program = state.definitions[x.plan].program
    found: list[StepWaitReason] = []
    more = 0
    for reason in _reasons(state, x, program, view):
        if len(found) < REASONS_MAX:
            found.append(reason)
        else:
            more += 1
    text, to_change = explain_whole(state, x, program, view, found)
    text += held_up_text(state, x)
    if state.pause:
        text, to_change = f"{CLUSTER_PAUSED}; otherwise: {text}", RESUME_CLUSTER
    return ExecutionExplanation(
        execution_id=x.id, status=status, text=text, reasons=found, more=more, to_change=to_change
    )


def _explain_ended(x: Execution) -> ExecutionExplanation:
    """Describe how an execution has ended."""
    text = f"it {_ENDED[x.status]} at {format_utc(x.finished_at)}"
    if x.error is not None and x.status != "completed":
        text += f": {x.error.message}"
    status: Status = x.status  # type: ignore[assignment]
    to_change = f"thaiyyal-node executions retry {x.id}" if status == "failed" else ""
    if x.error is not None and x.error.code == CANNOT_CONTINUE:
        to_change = ""  # A retry would fail in the same way. The error message names the alternatives.
    return ExecutionExplanation(execution_id=x.id, status=status, text=text, to_change=to_change)


_ENDED: Final = {
    "completed": "completed",
    "failed": "failed",
    "cancelled": "was cancelled",
    "terminated": "was terminated",
}


def explain_whole(
    state: State, x: Execution, program: Program, view: LeaderView, found: list[StepWaitReason]
) -> tuple[str, str]:
    """Return what blocks the execution as a whole, and what would change that."""
    if x.ending:
        word = "cancelling" if x.ending == "cancelled" else f"ending as {x.ending}"
        workers = sorted({str(reason.detail["worker"]) for reason in found if "worker" in reason.detail})
        at = f" at {', '.join(workers)}" if workers else ""
        text = (
            f"{word}: no new steps are started; waiting for {format_count(x.active, 'attempt')}{at} to report"
        )
        return text, f"to end it without waiting: thaiyyal-node executions terminate {x.id}"
    if function := explain_function(state, x, program):
        return function
    if x.paused is not None:
        by = f" by {x.paused.by}" if x.paused.by else ""
        reason = f" ({x.paused.reason})" if x.paused.reason else ""
        text = f"paused{by} since {format_utc(x.paused.since)}, {format_span(view.now - x.paused.since)} ago{reason}"
        return text, f"thaiyyal-node executions resume {x.id}"
    if x.is_migrating and x.saga is not None and x.saga.moving_to:
        return f"it has restarted, and is moving to version {x.saga.moving_to} before its first step", ""
    if x.is_migrating:
        text = "waiting to migrate: no new steps are started until the running ones have ended"
        return text, f"thaiyyal-node workflows migrations {x.workflow_id} --stop"
    if cleanup := explain_cleanup(x, program):
        return cleanup
    for explainer in state.extensions[WaitExplainer]:
        if (explained := explainer.explain_gate(state, x, view.now)) is not None:
            return explained
    if x.pending_start is not None:
        return explain_pending_start(state, x, program, view.now)
    if x.gate == Gate.RATE:
        text = (
            f"rate limited by its workflow's policy until {format_utc(x.gate_due)}, in "
            f"{format_span(x.gate_due - view.now)}"
        )
        return text, ""
    if x.gate == Gate.TURN and x.starter is not None:
        return explain_turn(state, x, program, x.starter)
    if x.gate == Gate.AFTER and x.starter is not None:
        return f"waits: {trigger_rows_of(state, x.starter).waits_for(state, x, x.starter)}", ""
    if x.gate == Gate.SLOT:
        place = state.slots.queue_position(x, program, -1, ())
        if place is None:
            return "waiting for a concurrency slot of its workflow", ""
        text = (
            f"waiting for a concurrency slot of its workflow: {place.held} of {place.most} executions with "
            f"the key {place.key!r} are running, with {place.ahead} more ahead in the queue"
        ) + holders_text(state, x, place.key)
        return (
            text,
            "wait for one of those executions to end, or raise concurrency.max in the workflow's policy",
        )
    running = sum(reason.code == "running" for reason in found)
    steps = {reason.code for reason in found} - {"running", "steps_before", "join"}
    if running and not steps:
        return f"{format_count(running, 'step')} {'is' if running == 1 else 'are'} running", ""
    if x.deadline:
        return f"in progress; it times out at {format_utc(x.deadline)} (its own time limit)", ""
    return "in progress", ""


def _reasons(state: State, x: Execution, program: Program, view: LeaderView) -> Iterator[StepWaitReason]:
    yield from cleanup_reasons(x, program)
    if warning := history_warning(state, x, program):
        yield warning
    if restart := restart_reason(x, program):
        yield restart
    count = 0
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            reason = function_reason(state, x, program, attempt) or with_location(
                explain_attempt(state, x, program, scope, attempt, view), x, program, scope
            )
            if (count := count + 1) <= REASONS_MAX and reason.code in ("running", "signal", "child"):
                reason = _note_if_slow(reason, view.longer_than(x, scope, attempt))
            key = (x.id, attempt.segment, scope.path, attempt.number)
            if (heartbeat := view.latest_heartbeat(key, attempt)) is not None:
                reason = replace(reason, heartbeat=heartbeat)
            yield reason
    for scope in scopes_of(x):
        if not x.ending and scope.failed is None:
            yield from _not_reached(program, scope)


def _note_if_slow(reason: StepWaitReason, found: tuple[float, DurationQuantiles] | None) -> StepWaitReason:
    if found is None or found[0] * 100 < _SLOW_PERCENTILES[-1]:
        return reason
    share, times = found
    percentile = next(each for each in _SLOW_PERCENTILES if share * 100 >= each)
    if times.basis == "type":  # Other steps of the type may do quite different work.
        name = "longer_than_type"
        note = (
            f"it is slower than {percentile}% of earlier steps of its type (this step has too little history "
            "of its own)"
        )
    else:
        name, note = "longer_than", f"it is slower than {percentile}% of its earlier runs"
    return replace(reason, text=f"{reason.text}; {note}", detail={**reason.detail, name: percentile / 100})


def _not_reached(program: Program, scope: Scope) -> Iterator[StepWaitReason]:
    """Yield a reason for each step that waits for upstream steps."""
    waits_for: dict[int, list[int]] = {}
    resolved: set[int] = set()
    for segment, body in enumerate(program.scope_of):
        if body != scope.body:
            continue
        phase = scope.phases[program.local[segment]] & PHASE_MASK
        for edge in program.edges_out[segment]:
            if phase in (SegmentPhase.UNRESOLVED, SegmentPhase.OPEN):
                waits_for.setdefault(edge.target, []).append(segment)
            else:
                resolved.add(edge.target)
    for segment in sorted(waits_for):
        if scope.phases[program.local[segment]] & PHASE_MASK != SegmentPhase.UNRESOLVED:
            continue
        steps = list(dict.fromkeys(program.last_steps[source] for source in waits_for[segment]))
        shown = ", ".join(steps[:10]) + (f" and {len(steps) - 10} more" if len(steps) > 10 else "")
        is_join = program.in_degree[segment] > 1 and segment in resolved
        what = "the join is waiting for " if is_join else "waiting for "
        yield StepWaitReason(
            step=program.last_steps[segment],
            path=scope.path,
            code="join" if is_join else "steps_before",
            text=what + ("step " if len(steps) == 1 else "steps ") + shown,
            detail={"steps": steps[:100]},
        )
