"""Builds the public views of an execution from its state, its plan and the scheduler's data. This does no I/O."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from msgspec.structs import replace

from node.authorization.tenants import name_of
from node.coordinator.engine import ExecutionSummary, ExecutionView, Status, StepStatus, StepView
from node.coordinator.leader.reads.cleanup_views import cleanup_view, handler_steps
from node.coordinator.operations import HeartbeatView, LateResultView
from node.coordinator.run.encoded_values import NIL
from node.coordinator.run.lifecycle.loop_summaries import PROGRESS
from node.coordinator.state.cost.usage import decode_usage, sum_usages
from node.coordinator.state.executions.deadletters import letter_id
from node.coordinator.state.executions.execution import (
    PHASE_MASK,
    Attempt,
    AttemptKey,
    Execution,
    SegmentPhase,
    Stage,
)
from node.coordinator.state.executions.journal import (
    MIGRATED,
    EntryKind,
    JournalEntry,
    format_step_error,
    is_from_inside,
    measured_usage,
    operation_of,
    timings_of,
)
from node.coordinator.state.executions.path_meter import PathMeter
from node.coordinator.state.executions.scopes import decided_status, scopes_of, step_counts, steps_given
from node.coordinator.state.executions.sleep import BUSINESS_KEY_TAG
from node.language.messages import ControlPlan, StepError, Usage

IsRunning = Callable[[AttemptKey], bool]
LatestHeartbeat = Callable[[AttemptKey, Attempt], HeartbeatView | None]


def nobody_runs(key: AttemptKey) -> bool:
    """Return False. This is the `IsRunning` predicate for ended executions and for followers."""
    return False


def status_of(x: Execution, is_running: IsRunning) -> Status:
    """Return the execution's public status."""
    if x.status:
        return x.status  # type: ignore[return-value]
    if decided_status(x) == "cancelled" and (x.ending or x.paused is None):
        return "cancelling"
    if x.paused is not None and not x.ending:
        return "paused"
    if x.calls is not None and x.calls.cancellation is not None and not decided_status(x):
        return "cancelling"  # Its function is still handling the cancellation.
    if x.gate:
        return "queued"
    if x.active and x.started_at:
        return "running"
    status: Status = "queued" if x.active else "waiting"
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            if attempt.stage <= Stage.ACTIVE:
                if x.started_at or is_running((x.id, attempt.segment, scope.path, attempt.number)):
                    return "running"
                status = "queued"
    return status


def view_of(
    x: Execution,
    plan: ControlPlan,
    is_running: IsRunning,
    *,
    steps: bool = False,
    meters: Iterable[PathMeter] = (),
    heartbeats: LatestHeartbeat | None = None,
) -> ExecutionView:
    """Return the full view of the execution. `final_output` is set once it has completed.

    A caller that shows the usage must pass the `meters` of its schema. Steps show their heartbeats only if
    `heartbeats` is given.
    """
    names = plan.step_ids
    outputs = x.outputs
    if len(outputs) == 1:
        [(step, value)] = outputs.items()
        results = {names[step]: value}
    else:
        results = {names[step]: outputs[step] for step in sorted(outputs)}
    final = None
    if x.status == "completed":
        for step in plan.terminals:
            if step in outputs:
                final = outputs[step]
                break
    usage = sum_usages(_attempt_usages(x)) if steps else None
    for meter in meters:
        usage = meter.with_total(x, plan, usage)
    total, done = step_counts(x, plan)
    view = ExecutionView(
        id=x.id,
        workflow_id=x.workflow_id,
        workflow_version=x.workflow_version,
        status=status_of(x, is_running),
        created_at=x.created_at,
        started_at=x.started_at or None,
        finished_at=x.finished_at or None,
        node_results=results,
        final_output=final,
        error=x.error,
        priority=x.priority,
        tags=x.tags,
        tenant=x.tenant,
        steps_total=total,
        steps_done=done,
        calls_total=None if plan.code_step is None else total - 1,
        steps=step_views(x, plan, is_running, heartbeats) if steps else None,
        usage=usage,
        parent=x.parent.id if x.parent is not None else None,
        origin=x.origin,
        starter=x.starter,
        label=x.label,
        business_key=x.business_key,
        starts_at=None if x.pending_start is None else starts_at(x),
        combines_starts=plan.window is not None,
    )
    if (saga := x.saga) is None:
        return view
    return replace(
        view,
        cleanup=cleanup_view(x, saga, plan),
        restarted_as=saga.restarted_as,
        restarted_from=saga.restarted_from,
    )


def starts_at(x: Execution) -> float | None:
    """Return the time that a delayed, debounced or batched execution waits for, or None."""
    if x.pending_start is None:
        return None
    return max(x.gate_due, x.pending_start.start_at) or None


def summary_of(x: Execution, plan: ControlPlan, is_running: IsRunning) -> ExecutionSummary:
    """Return the execution's summary for a list."""
    total, done = step_counts(x, plan)
    return ExecutionSummary(
        id=x.id,
        workflow_id=x.workflow_id,
        status=status_of(x, is_running),
        created_at=x.created_at,
        started_at=x.started_at or None,
        finished_at=x.finished_at or None,
        tags=x.tags,
        error_message=format_step_error(x.error) if x.error is not None else None,
        steps_total=total,
        steps_done=done,
        number=x.number,
        business_key=x.business_key,
        starts_at=starts_at(x),
    )


def summary_from_history(row: tuple[Any, ...]) -> ExecutionSummary:
    """Return an execution's summary from its row in history.db."""
    number, id, workflow_id, status, created, started, finished, tags, error, total, done = row
    tags = json.loads(tags) if tags else {}
    business_key = tags.pop(BUSINESS_KEY_TAG, "")
    return ExecutionSummary(
        id=id,
        workflow_id=name_of(workflow_id)[1],
        status=status,
        created_at=created,
        started_at=started or None,
        finished_at=finished or None,
        tags=tags,
        error_message=error,
        steps_total=total,
        steps_done=done,
        number=number,
        business_key=business_key,
    )


class _StepDraft:
    """The mutable state of one step at one loop path, while its view is being built."""

    __slots__ = (
        "attempt",
        "error",
        "finished_at",
        "heartbeat",
        "in_doubt",
        "late_result",
        "started_at",
        "status",
        "usages",
        "waits_for",
    )

    def __init__(self) -> None:
        self.status: StepStatus = "pending"
        self.attempt = 0
        self.in_doubt = False
        self.started_at: float | None = None
        self.finished_at: float | None = None
        self.error: StepError | None = None
        self.waits_for: str | None = None
        self.usages: list[Usage] = []
        self.heartbeat: HeartbeatView | None = None
        self.late_result: LateResultView | None = None


def _attempt_usages(x: Execution) -> Iterator[Usage]:
    """Yield the resource usage of each past attempt, and of those that are currently waiting."""
    for entry in x.journal:
        if entry.usage is not None:
            yield decode_usage(entry.usage)
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            if attempt.used is not None:
                yield decode_usage(attempt.used)


def step_views(
    x: Execution, plan: ControlPlan, is_running: IsRunning, heartbeats: LatestHeartbeat | None = None
) -> list[StepView]:
    """Return views of all top-level steps and of the loop steps reached so far, in plan order and then by path.

    The steps of a loop with a summarized history have the path of the loop itself. The calls of a function are in the
    order in which it made them, and are followed by their compensations.
    """
    found: dict[tuple[int, tuple[int, ...]], _StepDraft] = {}
    for segment in plan.segments:
        if segment.scope == 0:
            for step in segment.steps:
                found[(step, ())] = _StepDraft()
    _read_journal(x, plan, found)
    _read_attempts(x, plan, is_running, heartbeats, found)
    handlers = {} if x.saga is None else handler_steps(plan)
    if plan.races:
        _mark_race_losers(x, plan, found)
    if x.status:
        for state in found.values():
            if state.status in ("queued", "running", "waiting"):
                state.status = "cancelled"
    for write in x.retry_state.in_doubt.values() if x.retry_state is not None else ():
        if write.step in plan.step_ids:
            state = found.setdefault((plan.step_ids.index(write.step), write.path), _StepDraft())
            state.in_doubt = True
            if state.status == "cancelled" or (state.status == "pending" and (x.status or write.path)):
                state.status = "outcome_unknown"
    for lost in x.retry_state.lost_writes.values() if x.retry_state is not None else ():
        if (result := lost.result) is not None and lost.step in plan.step_ids:
            state = found.setdefault((plan.step_ids.index(lost.step), lost.path), _StepDraft())
            value, error = result.outputs.get(lost.output, NIL), result.error
            state.late_result = LateResultView(
                lost.arrived_at, value, None if error is None else error.message, lost.is_used
            )
            if lost.is_used and state.status == "completed":
                state.error = None
            if state.status == "outcome_unknown" and not state.in_doubt:
                state.status = "failed"
    for finding in x.retry_state.findings.values() if x.retry_state is not None and x.status else ():
        if finding.step in plan.step_ids:
            state = found.setdefault((plan.step_ids.index(finding.step), finding.path), _StepDraft())
            state.status = (
                "failed" if finding.value is None else "skipped" if finding.is_skip else "completed"
            )
            state.error = state.error if finding.value is None else None
    order = sorted(found)
    if x.calls is not None and plan.code_step is not None:
        found[plan.code_step, ()].started_at = x.calls.started_at  # The journal has only its last turn.
        order.sort(key=lambda key: (len(key[1]), key[1][::-1]))
    return [
        StepView(
            id=plan.step_ids[step],
            type=plan.step_types[step],
            status=state.status,
            path=path,
            attempt=state.attempt,
            started_at=state.started_at,
            finished_at=state.finished_at,
            error=state.error,
            waits_for=state.waits_for,
            usage=sum_usages(state.usages) if state.usages else None,
            in_doubt=state.in_doubt,
            phase="" if step not in handlers else "compensation" if handlers[step] else "finally",
            compensates=handlers.get(step, ""),
            heartbeat=state.heartbeat,
            late_result=state.late_result,
        )
        for (step, path), state in ((key, found[key]) for key in order)
        if not path
        or state.late_result is not None
        or state.status != "pending"  # The outcome of such a step was lost when its loop was summarized.
    ]


def _mark_race_losers(
    x: Execution, plan: ControlPlan, found: dict[tuple[int, tuple[int, ...]], _StepDraft]
) -> None:
    """Show the steps that a race has stopped as cancelled, even after a retry, which does not run them again."""
    root = (segment for segment in plan.segments if segment.scope == 0)
    for segment, phase in zip(root, x.phases, strict=False):
        for step in segment.steps if phase & PHASE_MASK == SegmentPhase.SKIPPED else ():
            if found[step, ()].status == "pending":
                found[step, ()].status = "cancelled"


def _read_journal(
    x: Execution, plan: ControlPlan, found: dict[tuple[int, tuple[int, ...]], _StepDraft]
) -> None:
    numbers = {id: step for step, id in enumerate(plan.step_ids)}
    for entry in x.journal:
        if entry.segment < 0:
            if entry.kind == EntryKind.OPERATION:
                _read_operation(entry, plan, numbers, found)
            continue
        steps, timings = plan.segments[entry.segment].steps, timings_of(entry)
        if entry.steps is not None:
            now = {then: numbers[id] for then, id in entry.steps if id in numbers}
            steps, timings = (
                tuple(now.values()),
                {now[then]: timings[then] for then in now if then in timings},
            )
        if (usage := measured_usage(entry.usage)) is not None:
            found.setdefault((steps[-1], entry.path), _StepDraft()).usages.append(usage)
        for step in steps:
            state = found.setdefault((step, entry.path), _StepDraft())
            if step in timings and entry.kind in (EntryKind.DONE, EntryKind.FAILED, EntryKind.DEAD):
                start, duration = timings[step]
                state.status = "completed"
                state.attempt = entry.attempt
                state.started_at = entry.at - entry.number + start / 1e6
                state.finished_at = state.started_at + duration / 1e6
                state.waits_for = None
            elif entry.kind in (EntryKind.SKIPPED, EntryKind.DONE):
                state.status = "skipped"
            elif entry.kind == EntryKind.STOPPED and state.status == "pending":
                state.status = "cancelled"
            elif entry.kind == EntryKind.SCHEDULED and x.status == "terminated" and state.status == "pending":
                state.status = "cancelled"  # A later entry may override this.
        if entry.kind == EntryKind.RESOLVED:
            resolved = found.setdefault((steps[-1], entry.path), _StepDraft())
            resolved.status, resolved.finished_at, resolved.waits_for = "completed", entry.at, None
        if (
            entry.kind in (EntryKind.ATTEMPT_FAILED, EntryKind.FAILED, EntryKind.DEAD)
            and entry.error is not None
        ):
            blamed = _failed_step(plan, steps, entry.error, entry.path)
            state = found.setdefault((blamed, entry.path), _StepDraft())
            state.attempt = entry.attempt
            state.error = entry.error
            if entry.kind == EntryKind.FAILED:
                state.status = "outcome_unknown" if entry.error.code == "outcome_unknown" else "failed"
                state.finished_at = entry.at


def _read_operation(
    entry: JournalEntry,
    plan: ControlPlan,
    numbers: dict[str, int],
    found: dict[tuple[int, tuple[int, ...]], _StepDraft],
) -> None:
    about = operation_of(entry)
    if about["event"] == PROGRESS:
        for name in numbers.keys() & about["steps"]:
            state = found.setdefault((numbers[name], entry.path), _StepDraft())
            state.status = "completed" if about["done"] == about["items"] else "running"
    elif about["event"] == "execution_retried":
        root = {step for segment in plan.segments if segment.scope == 0 for step in segment.steps}
        for key, state in list(found.items()):
            if key[0] not in root and state.status != "completed":
                del found[key]  # A loop resumes at its unfinished items.
            elif state.status in ("failed", "cancelled", "outcome_unknown"):
                found[key] = _StepDraft()
    elif about["event"] == MIGRATED:
        for name in numbers.keys() & about.get("_pending", ()):
            found.get((numbers[name], ()), _StepDraft()).status = "pending"
    elif about["event"] == "step_skipped" and about["step"] in numbers:
        state = found.setdefault((numbers[about["step"]], entry.path), _StepDraft())
        state.status, state.finished_at, state.waits_for = "skipped", entry.at, None
        if about.get("resolved"):
            state.status, state.error = "completed", None
    elif about["event"] == "write_resolved" and about["step"] in numbers:
        state = found.setdefault((numbers[about["step"]], entry.path), _StepDraft())
        state.status, state.finished_at = "completed" if about["took_effect"] else "failed", entry.at
        state.error = None if about["took_effect"] else state.error


def _failed_step(plan: ControlPlan, steps: tuple[int, ...], error: StepError, path: tuple[int, ...]) -> int:
    if is_from_inside(error, path):
        return steps[0]
    return next((step for step in steps if plan.step_ids[step] == error.node), steps[-1])


def _read_attempts(
    x: Execution,
    plan: ControlPlan,
    is_running: IsRunning,
    heartbeats: LatestHeartbeat | None,
    found: dict[tuple[int, tuple[int, ...]], _StepDraft],
) -> None:
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            steps = plan.segments[attempt.segment].steps
            if given := steps_given(x, scope, attempt.segment):
                steps = tuple([step for step in steps if step not in given])
            step = steps[0]
            if attempt.stage == Stage.DEAD:
                failed = (each for each in steps[::-1] if (at := found.get((each, scope.path))) and at.error)
                step = next(failed, steps[-1])
            holder = ""
            if attempt.stop is not None and attempt.stop.by:
                step, holder = plan.step_ids.index(attempt.stop.step), attempt.stop.by[0]
            state = found.setdefault((step, scope.path), _StepDraft())
            state.attempt = attempt.failures + 1
            state.waits_for = None
            if (usage := measured_usage(attempt.used)) is not None:
                found.setdefault((steps[-1], scope.path), _StepDraft()).usages.append(usage)
            if attempt.stage in (Stage.ACTIVE, Stage.QUEUED):
                key = (x.id, attempt.segment, scope.path, attempt.number)
                state.status = "running" if is_running(key) else "queued"
                if heartbeats is not None and (heartbeat := heartbeats(key, attempt)) is not None:
                    last = found.setdefault((steps[-1], scope.path), _StepDraft())  # It stands for the task.
                    last.status, last.attempt, last.heartbeat = state.status, state.attempt, heartbeat
                continue
            state.status = "waiting"
            state.waits_for = {
                Stage.TIMER: "timer",
                Stage.SIGNAL: f"signal {attempt.name}",
                Stage.BACKOFF: "retry",
                Stage.LOOP: "calls" if step == plan.code_step else "loop",
                Stage.CHILD: f"child {attempt.name}",
                Stage.HELD: "resume" if x.paused is not None else "migration",
                Stage.SLOT: "slot",
                Stage.RATE: "rate",
                Stage.BREAKER: "breaker",
                Stage.BREAKPOINT: f"breakpoint {holder}",
                Stage.DEAD: f"dead letter {letter_id(attempt.dead)}",
            }[Stage(attempt.stage)]
