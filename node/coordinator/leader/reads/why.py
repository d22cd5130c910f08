"""Explains why an execution's steps are not progressing, and what would change that. This module does no I/O.

Each open step has exactly one reason. A step that has not been reached names the steps that it waits for.
`StepWaitReason.code` is stable and listed in docs/reference/api.md, while the texts are only for display.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import asdict, replace

from node.coordinator.leader.reads.slot_holders import explain_turn, held_up_text, holders_text
from node.coordinator.leader.reads.why_regions import PREFER_REGION_HINT, why_region_blocks
from node.coordinator.leader.scheduling.lanes import Labels
from node.coordinator.leader.scheduling.queue_position import AttemptQueuePosition, backlog_by_region
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.operations import (
    ExecutionExplanation,
    QueueView,
    QueueViewInRegions,
    Status,
    StepWaitReason,
)
from node.coordinator.prediction.step_stats import DurationQuantiles
from node.coordinator.run.approvals.approval_quorum import deciders_of, votes_missing
from node.coordinator.run.approvals.decisions import APPROVAL, SignalStep, format_names
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.retries.in_doubt_writes import in_doubt_write
from node.coordinator.run.retries.loop_progress import CANNOT_CONTINUE
from node.coordinator.run.retries.retry_tracking import child_link
from node.coordinator.state.cluster.members import ClusterMember
from node.coordinator.state.cost.budgets import budget_id, raise_budget_command
from node.coordinator.state.executions.deadletters import letter_id
from node.coordinator.state.executions.program import Program
from node.coordinator.state.flow_control.breakers import CLOSED, HALF_OPEN
from node.coordinator.state.state import (
    PHASE_MASK,
    Attempt,
    AttemptKey,
    Execution,
    Gate,
    Scope,
    SegmentPhase,
    Stage,
    State,
    budget_queue_key,
    scopes_of,
)
from node.language.durations import format_duration
from node.language.messages import StepError
from node.language.policies.placement import describe_placement, format_start_options, to_policy_fields
from node.language.policies.regions import REGION
from node.language.v2.steps.approval_forms import example_response
from node.worker.messages import WAITING_FOR_HOST_SLOT

REASONS_MAX: Final = 200
"""Maximum number of reasons in one response. A loop may run 10,000 iterations, which nobody would read."""
_SLOW_PERCENTILES: Final = (99, 95, 90)
"""An attempt is reported as slow when it exceeds one of these percentiles of past durations."""


@dataclass(frozen=True, slots=True)
class LeaderView:
    """The leader's in-memory information that supplements the state. All times are cluster time."""

    now: float
    worker_of: Callable[[AttemptKey], str | None]
    queue_position: Callable[[AttemptKey], AttemptQueuePosition | None]
    awaits_grant: Callable[[AttemptKey], bool]
    awaits_takeover: Callable[[AttemptKey], bool]
    awaited: frozenset[str] = frozenset()  # Members that the takeover waits for.
    # Attempts that an unapplied command refers to.
    in_transit: set[AttemptKey] = field(default_factory=set)
    approvers: Callable[[Execution, Attempt], list[str]] = lambda x, attempt: []
    """Returns a waiting step's approvers. If there are none, anyone who may send signals can decide."""
    awaited_by: Callable[[Execution, Attempt], SignalStep | None] = lambda x, attempt: None
    """Returns the definition's description of a waiting step."""
    waits_for: Callable[[AttemptKey], str] = lambda key: ""
    """Returns the worker's description of what the attempt waits for, such as a secret store."""
    longer_than: Callable[[Execution, Scope, Attempt], tuple[float, DurationQuantiles] | None] = lambda *_: (
        None
    )
    """Returns the share of past attempts that ended sooner, and their durations."""


def explain(state: State, x: Execution, view: LeaderView, status: Status) -> ExecutionExplanation:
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
    return ExecutionExplanation(
        execution_id=x.id, status=status, text=text, reasons=found, more=more, to_change=to_change
    )


def explain_ended(x: Execution) -> ExecutionExplanation:
    """Describe how an execution has ended."""
    text = f"it {_ENDED[x.status]} at {format_utc(x.finished_at)}"
    if x.error is not None and x.status != "completed":
        text += f": {x.error.message}"
    status: Status = x.status  # type: ignore[assignment]
    to_change = f"thaiyyal-node retry {x.id}" if status == "failed" else ""
    if x.error is not None and x.error.code == CANNOT_CONTINUE:
        to_change = ""  # A retry would fail in the same way. The error message names the alternatives.
    return ExecutionExplanation(execution_id=x.id, status=status, text=text, to_change=to_change)


_ENDED: Final = {
    "completed": "completed",
    "failed": "failed",
    "cancelled": "was cancelled",
    "terminated": "was terminated",
}


def format_utc(at: float) -> str:
    """Format a Unix timestamp for display."""
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(at))


def _format_span(seconds: float) -> str:
    return format_duration(max(round(seconds), 0) * 1_000_000_000)


def _count(number: int, one: str, many: str = "") -> str:
    return f"{number} {one}" if number == 1 else f"{number} {many or one + 's'}"


def _explain_budget(state: State, x: Execution, now: float) -> tuple[str, str]:
    stopping = state.budgets.blocking(budget_queue_key(x), now)
    if not stopping:
        return "a budget has held it and is free again: it goes on in its turn", ""
    names = " and ".join(budget_id(key) for key, _ in stopping)
    which = f"the budget {names} is" if len(stopping) == 1 else f"the budgets {names} are"
    until = stopping[0][1].until
    text = f"{which} used up: it is held until {format_utc(until)}, in {_format_span(until - now)}"
    return text, "an admin of the cluster can raise it: " + "; ".join(
        raise_budget_command(key) for key, _ in stopping
    )


def explain_whole(
    state: State, x: Execution, program: Program, view: LeaderView, found: list[StepWaitReason]
) -> tuple[str, str]:
    """Return what blocks the execution as a whole, and what would change that."""
    if x.ending:
        word = "cancelling" if x.ending == "cancelled" else f"ending as {x.ending}"
        workers = sorted({str(reason.detail["worker"]) for reason in found if "worker" in reason.detail})
        at = f" at {', '.join(workers)}" if workers else ""
        text = f"{word}: nothing more is started; it waits for {_count(x.active, 'attempt')}{at} to report"
        return text, f"to end it without them: thaiyyal-node terminate {x.id}"
    if x.paused is not None:
        by = f" by {x.paused.by}" if x.paused.by else ""
        reason = f" ({x.paused.reason})" if x.paused.reason else ""
        text = f"paused{by} since {format_utc(x.paused.since)}, {_format_span(view.now - x.paused.since)} ago{reason}"
        return text, f"thaiyyal-node resume {x.id}"
    if x.is_migrating:
        text = "it is to migrate: nothing more is handed out until what runs has ended"
        return text, f"thaiyyal-node workflows migrations {x.workflow_id} --stop"
    if x.gate == Gate.BUDGET:
        return _explain_budget(state, x, view.now)
    if x.gate == Gate.RATE:
        text = (
            f"its workflow's rate lets it begin at {format_utc(x.gate_due)}, "
            f"in {_format_span(x.gate_due - view.now)}"
        )
        return text, ""
    if x.gate == Gate.TURN and x.starter is not None:
        return explain_turn(state, x, program, x.starter)
    if x.gate == Gate.AFTER and x.starter is not None:
        return f"waits: {trigger_rows_of(state, x.starter).waits_for(state, x, x.starter)}", ""
    if x.gate == Gate.SLOT:
        place = state.slots.queue_position(x, program, -1, ())
        if place is None:
            return "waits for a slot of its workflow's concurrency", ""
        text = (
            f"waits for a slot of its workflow's concurrency: {place.held} of {place.most} executions with the key "
            f"{place.key!r} are under way, and {place.ahead} wait before it"
        ) + holders_text(state, x, place.key)
        return text, "when one of them ends; or a higher concurrency.max in the workflow's policy"
    running = sum(reason.code == "running" for reason in found)
    steps = {reason.code for reason in found} - {"running", "steps_before", "join"}
    if running and not steps:
        return f"{_count(running, 'step')} of it run{'s' if running == 1 else ''}", ""
    if x.deadline:
        return f"under way; it fails at {format_utc(x.deadline)} if it has not ended (its own time limit)", ""
    return "under way", ""


def _reasons(state: State, x: Execution, program: Program, view: LeaderView) -> Iterator[StepWaitReason]:
    count = 0
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            reason = explain_attempt(state, x, program, scope, attempt, view)
            if (count := count + 1) <= REASONS_MAX and reason.code in ("running", "signal", "child"):
                reason = _note_if_slow(reason, view.longer_than(x, scope, attempt))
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
            f"has too few times of its own, and takes longer than {percentile} of 100 steps of its type did"
        )
    else:
        name, note = "longer_than", f"takes longer than {percentile} of 100 did"
    return replace(reason, text=f"{reason.text}; {note}", detail={**reason.detail, name: percentile / 100})


def explain_attempt(
    state: State, x: Execution, program: Program, scope: Scope, attempt: Attempt, view: LeaderView
) -> StepWaitReason:
    """Return the reason why one open step has not ended."""
    waits = attempt.stage in (Stage.TIMER, Stage.SIGNAL, Stage.CHILD, Stage.LOOP)
    steps = program.segments[attempt.segment].steps
    # A step that waits outside a runner is first in its segment.
    step = program.plan.step_ids[steps[0 if waits else -1]]

    def reason(code: str, text: str, **more: object) -> StepWaitReason:
        return StepWaitReason(step=step, path=scope.path, code=code, text=text, **more)  # type: ignore[arg-type]

    since = attempt.since
    waited = _format_span(view.now - since)
    until = attempt.due or None
    stage = Stage(attempt.stage)
    if stage == Stage.HELD and x.paused is None:
        text = f"ready since {format_utc(since)}, and held until it has migrated"
        return reason("migration", text, since=since)
    if stage == Stage.HELD:
        return reason(
            "paused",
            f"ready since {format_utc(since)}, and held: the execution is paused",
            since=since,
            to_change=f"thaiyyal-node resume {x.id}",
        )
    if stage == Stage.SLOT:
        place = state.slots.queue_position(x, program, attempt.segment, scope.path)
        if place is None:
            return reason("slot", f"waits for a slot of its concurrency, {waited}", since=since)
        text = (
            f"waits for a slot: {place.held} of {place.most} with the key {place.key!r} are under way, and "
            f"{_count(place.ahead, 'step')} wait{'s' if place.ahead == 1 else ''} before it, {waited}"
        )
        change = "when one of them ends, fails or is cancelled; or a higher concurrency.max"
        detail = {"key": place.key, "max": place.most, "held": place.held, "ahead": place.ahead}
        return reason("slot", text, since=since, to_change=change, detail=detail)
    if stage == Stage.RATE:
        text = (
            f"its rate lets it begin at {format_utc(attempt.due)}, in {_format_span(attempt.due - view.now)}"
        )
        return reason("rate", text, since=since, until=until)
    if stage == Stage.BREAKER:
        return _explain_breaker(state, attempt, view, reason)
    if attempt.stop is not None and attempt.stop.by:
        return _explain_breakpoint(state, x, program, scope, attempt)
    if stage == Stage.TIMER:
        clock = "wall clock" if attempt.wall else "cluster time"
        text = f"a timer until {format_utc(attempt.due)} ({clock}), in {_format_span(attempt.due - view.now)}"
        return reason("timer", text, since=since, until=until)
    if stage == Stage.SIGNAL:
        return _explain_signal(x, program, scope, attempt, view, reason)
    if stage == Stage.BACKOFF:
        attempts = program.retries[attempt.segment].max_attempts
        failure = _failure_of(x, scope, attempt)
        why = f" ({failure.message})" if failure is not None else ""
        return reason(
            "retry",
            f"attempt {attempt.failures} of {attempts} failed{why}; the next one is due at {format_utc(attempt.due)}, "
            f"in {_format_span(attempt.due - view.now)}",
            since=since,
            until=until,
            detail={"failures": attempt.failures, "max_attempts": attempts},
        )
    if stage == Stage.CHILD:
        child = state.executions.get(attempt.name or "")
        state_of = "paused" if child is not None and child.paused is not None else "live"
        return reason(
            "child",
            f"waiting for execution {attempt.name} ({state_of}) since {format_utc(since)} ({waited})",
            since=since,
            until=until,
            to_change=f"thaiyyal-node why {attempt.name}",
            detail={"execution_id": attempt.name},
        )
    if stage == Stage.LOOP and attempt.loop is not None:
        loop = attempt.loop
        text = f"{loop.done} of {len(loop.items)} items of the loop are done, {loop.running} under way"
        if program.plan.step_types[steps[0]] == "while_loop":
            text = f"round {attempt.items_before + 1} of the loop is under way"
        detail = {"items": len(loop.items), "done": loop.done, "running": loop.running}
        return reason("loop", text, since=since, until=until, detail=detail)
    if stage == Stage.DEAD:
        dead_letter = letter_id(attempt.dead)
        failure = _failure_of(x, scope, attempt)
        because = f": {failure.message} ({failure.code})" if failure is not None else ""
        return reason(
            "dead_letter",
            f"failed for good, and waits as dead letter {dead_letter} since {format_utc(since)}{because}",
            since=since,
            until=until,
            to_change=f"thaiyyal-node dead-letters redrive {dead_letter}",
            detail={"dead_letter": dead_letter, "error": None if failure is None else failure.code},
        )
    return _explain_ready(state, x, program, scope, attempt, view, reason)


def _explain_signal(
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    view: LeaderView,
    reason: Callable[..., StepWaitReason],
) -> StepWaitReason:
    """Explain a step that waits for a signal, or an approval that waits for a decision."""
    since = attempt.since
    limit = f"; at {format_utc(attempt.due)} the wait ends without it" if attempt.due else ""
    detail: dict[str, object] = {"signal": attempt.name}
    payload, who, target = "JSON", "", ""
    if program.plan.step_types[program.segments[attempt.segment].steps[0]] == APPROVAL:
        approvers = detail["approvers"] = view.approvers(x, attempt)
        each = view.awaited_by(x, attempt)
        payload = shlex.quote(example_response(each.asks) if each and each.asks else '{"approved": true}')
        if scope.path:
            step = program.plan.step_ids[program.segments[attempt.segment].steps[0]]
            target = "" if attempt.name == f"approval:{step}" else f"--step {shlex.quote(step)} "
            target += f"--path {','.join(map(str, scope.path))} "
        who = f"; it is decided by {format_names(approvers)}" if approvers else ""
        deciders = deciders_of(program, attempt)
        if deciders is not None:
            agreed = [each.by for each in attempt.decided or ()]
            missing = votes_missing(deciders, attempt)
            detail |= {"needed": deciders.needed, "agreed": agreed, "missing": missing}
            who += (
                f"; {format_names(agreed)} agreed, and {missing} more must"
                if agreed
                else f"; {missing} must agree"
            )
            if deciders.not_starter and x.started_by:
                detail["not_starter"] = list(x.started_by)
                who += f"; not {format_names(x.started_by)}, who started it"
    return reason(
        "signal",
        f"waiting for signal {attempt.name} since {format_utc(since)} ({_format_span(view.now - since)}){limit}{who}",
        since=since,
        until=attempt.due or None,
        to_change=_command(f"signal {x.id}", attempt.name or "", f"{target}--payload {payload}"),
        detail=detail,
    )


def _command(words: str, name: str, options: str = "") -> str:
    """Return a CLI command that is safe to paste into a shell, whatever characters the name has."""
    quoted = shlex.quote(name)
    rest = (options, "--", quoted) if name.startswith("-") else (quoted, options)
    return " ".join(part for part in ("thaiyyal-node", words, *rest) if part)


def _explain_breakpoint(
    state: State, x: Execution, program: Program, scope: Scope, attempt: Attempt
) -> StepWaitReason:
    """Explain a step that is paused at breakpoints. It continues automatically when the last one expires."""
    stop, since = attempt.stop, attempt.since
    assert stop is not None, "the caller has checked"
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


def _explain_breaker(
    state: State, attempt: Attempt, view: LeaderView, reason: Callable[..., StepWaitReason]
) -> StepWaitReason:
    """Explain a step that a circuit breaker has parked."""
    id = attempt.name or ""
    row = state.breakers.rows.get(id)
    since = attempt.since
    if row is None or row.state == CLOSED:
        return reason("breaker", "its breaker has closed, and it goes on in a moment", since=since)
    place = f"host {row.destination}" if row.step_type == "http" else f"steps of type {row.step_type}"
    because = f" ({row.reason})" if row.reason else ""
    detail = {
        "breaker": id,
        "state": row.state,
        "destination": row.destination,
        "forced": row.forced,
        "held": state.breakers.count(id),
    }
    if row.forced:
        by = f" by {row.by}" if row.by else ""
        text = f"breaker open for {place}, forced{by} since {format_utc(row.since)}{because}"
        change = f"thaiyyal-node breakers force {id} auto"
        return reason("breaker", text, since=since, to_change=change, detail=detail)
    change = f"thaiyyal-node breakers force {id} closed"
    if row.state == HALF_OPEN:
        text = f"breaker half-open for {place}: it waits for what a probe finds{because}"
        return reason("breaker", text, since=since, until=row.until, to_change=change, detail=detail)
    text = f"breaker open for {place}, probe in {_format_span(row.until - view.now)}{because}"
    return reason("breaker", text, since=since, until=row.until, to_change=change, detail=detail)


def _failure_of(x: Execution, scope: Scope, attempt: Attempt) -> StepError | None:
    """Return the failure that caused the attempt's current wait, if the journal has it."""
    for entry in reversed(x.journal):
        if entry.at < attempt.since:
            break  # Stop early: a summarized loop may omit the entry, and a thousand attempts may wait.
        if entry.error is not None and (entry.segment, entry.path) == (attempt.segment, scope.path):
            return entry.error
    return None


def _explain_ready(
    state: State,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    view: LeaderView,
    reason: Callable[..., StepWaitReason],
) -> StepWaitReason:
    """Explain a QUEUED or ACTIVE attempt, which is either running or waiting for a worker."""
    key = (x.id, attempt.segment, scope.path, attempt.number)
    since = attempt.since
    queue = program.queues[attempt.segment]
    worker = view.worker_of(key)
    ending = bool(x.ending) or scope.failed is not None
    if worker is not None:
        if ending:
            text = f"attempt {attempt.failures + 1} is being stopped at worker {worker}, and has not reported"
            if program.writes[attempt.segment]:
                text = (
                    f"the write is still running at worker {worker}, and the execution waits for its result"
                )
            return reason("stopping", text, since=since, detail={"worker": worker})
        if store := view.waits_for(key):
            text = f"attempt {attempt.failures + 1} waits at worker {worker} for {store}"
            if store.startswith(WAITING_FOR_HOST_SLOT):
                change = "when the steps of another host there have ended; or add a node"
                return reason("running", text, since=since, to_change=change, detail={"worker": worker})
            change = "when the store answers; or link the secret to another place, or set it"
            return reason("secret_store", text, since=since, to_change=change, detail={"worker": worker})
        text = f"attempt {attempt.failures + 1} runs at worker {worker} since about {format_utc(since)}"
        return reason("running", text, since=since, detail={"worker": worker})
    if view.awaits_takeover(key):
        names = ", ".join(sorted(view.awaited)) or "nobody"
        return reason(
            "take_over",
            f"the leader has changed, and it is being found out whether this runs; still to report: {names}",
            since=since,
            detail={"awaited": sorted(view.awaited)},
        )
    if key in view.in_transit:
        return reason("report_under_way", "its report is on the way to the log", since=since)
    position = view.queue_position(key)
    if position is None:
        if view.awaits_grant(key):
            return reason("grant_under_way", "the leave to run it is on the way to the log", since=since)
        return reason("handing_out", "it is being handed out", since=since)
    if queue in state.paused_queues:
        paused = state.paused_queues[queue]
        by = f" by {paused.by}" if paused.by else ""
        because = f" ({paused.reason})" if paused.reason else ""
        return reason(
            "queue_paused",
            f"queue {queue} is paused{by} since {format_utc(paused.since)}{because}; ready since {format_utc(since)}",
            since=since,
            to_change=_command("queues resume", queue),
            detail={"queue": queue, "by": paused.by},
        )
    region, of_region = position.labels.get(REGION), None
    if not position.slots_fitting:
        fitting = _matching_members(state.membership.members.values(), queue, tuple(position.labels.items()))
        of_region = why_region_blocks(state, position.labels, fitting, writes=program.writes[attempt.segment])
    found = of_region or position.lack or _explain_no_worker(state, program, attempt, position)
    if found is not None:
        code, text, to_change, detail = found
        if region is not None:
            detail = {**detail, "region": region}
            if found is position.lack and code != "quota":
                text = f"no node of region {region} is free for it: {text}"
        return reason(
            code, f"{text}; ready since {format_utc(since)}", since=since, to_change=to_change, detail=detail
        )
    by_priority = position.ahead_priority + position.ahead_flow
    ahead = position.ahead_granted + by_priority
    detail = {
        "queue": queue,
        "priority": position.priority,
        "ahead_granted": position.ahead_granted,
        "ahead_higher_priority": position.ahead_priority,
        "ahead_same_priority": position.ahead_flow,
        "of_this_priority": position.waiting_priority,
    }
    slots = f"{_count(position.slots_fitting, 'slot')} of {_count(position.workers_fitting, 'worker')}"
    none_free = ""
    if region is not None:
        detail["region"], none_free = region, f"no node of region {region} is free: "
    window = state.limits.write_window
    if attempt.stage == Stage.QUEUED and state.granted.get(queue, 0) >= window:
        text = (
            f"{window} writes of queue {queue} run or may run (write_window), so it is granted leave when a slot is "
            f"free for it; {slots} take them, {ahead} before it"
        )
        return reason("grant_window", none_free + text, since=since, detail=detail)
    change = "more slots or workers" + ("" if position.is_owed else ", or a higher priority")
    if region is not None:
        change = f"{change.replace('workers', f'workers with --region {region}')}; {PREFER_REGION_HINT}"
    before = [_count(position.ahead_granted, "granted write")] if position.ahead_granted else []
    if by_priority:
        before.append(
            f"{position.ahead_priority} of higher priority and {position.ahead_flow} of its own priority "
            f"{position.priority}"
        )
    if before:
        text = f"in queue {queue} behind {', '.join(before)}; {slots} take them"
    else:
        text = f"next in queue {queue} (priority {position.priority}); {slots} are busy with other steps"
    code = "behind" if ahead else "workers_full"
    return reason(code, none_free + text, since=since, to_change=change, detail=detail)


def _explain_no_worker(
    state: State, program: Program, attempt: Attempt, position: AttemptQueuePosition
) -> tuple[str, str, str, dict[str, object]] | None:
    """Return (code, text, remedy, detail) if no worker can run the attempt, however long it waits."""
    if position.slots_fitting > 0:
        return None
    required = tuple(sorted(position.labels.items()))
    requirements = f"queue {position.queue}{describe_placement(position.labels, ', ')}"
    if position.without_sandbox and position.workers_fitting == 0:
        return _explain_no_sandbox(position, requirements)
    if position.without_package and position.workers_fitting == 0:
        return _explain_no_package(position, requirements)
    if position.needs_sandbox:
        requirements += " with walls"
    others = (
        f"; the others have no walls ({_format_node_reasons(position.without_sandbox)})"
        if position.without_sandbox
        else ""
    )
    if position.without_package:
        others += f"; others lack {position.package} ({_format_node_reasons(position.without_package)})"
    draining = paused = down = able = 0
    for member in _matching_members(state.membership.members.values(), position.queue, required):
        if member.id in position.without_sandbox or member.id in position.without_package:
            continue
        if not member.up:
            down += 1
        elif member.draining:
            draining += 1
        elif member.paused is not None:
            paused += 1
        else:
            able += 1
    detail: dict[str, object] = {
        "queue": position.queue,
        **to_policy_fields(position.labels),
        "workers_live": position.workers_fitting,
        "workers_draining": draining,
        "workers_paused": paused,
        "workers_down": down,
    }
    if position.workers_fitting == 0:
        text = (
            f"no live worker takes {requirements}: {_count(position.workers_live, 'live worker')} "
            f"{'takes' if position.workers_live == 1 else 'take'} something else; of those that would take it "
            f"{draining} draining, {paused} paused, {down} down"
        )
        queue = shlex.quote(position.queue)
        change = f"start a worker: thaiyyal-node start --join HOST:PORT --role worker --queues {queue}"
        return "no_worker", text, change + format_start_options(position.labels), detail
    if draining and not paused and not able:
        text = f"every live worker that takes {requirements} is draining ({draining}); {down} down"
        return (
            "workers_draining",
            text + others,
            "thaiyyal-node drain NODE --off, or start another worker",
            detail,
        )
    if paused:
        text = f"of the live workers that take {requirements} {paused} are paused and {draining} draining, {down} down"
        if able:
            text += f"; {_count(able, 'other')} give no slots now"
        return (
            "workers_paused",
            text + others,
            "thaiyyal-node workers resume NODE, or start another worker",
            detail,
        )
    text = f"{_count(position.workers_fitting, 'live worker')} that take {requirements} give no slots now; {down} down"
    return "no_slots", text + others, "start another worker, or give the nodes more slots (--slots)", detail


def _explain_no_sandbox(
    position: AttemptQueuePosition, requirements: str
) -> tuple[str, str, str, dict[str, object]]:
    """Return (code, text, remedy, detail) for an attempt whose workers all lack a sandbox."""
    text = (
        "its Python step runs only behind walls, as a rule names `connect`, "
        f"and no live worker that takes {requirements} "
        f"has any ({_format_node_reasons(position.without_sandbox)})"
    )
    change = "give a node what it lacks and start it again; `thaiyyal-node members` tells which have walls"
    lacking = dict(sorted(position.without_sandbox.items())[:100])
    return (
        "no_walls",
        text,
        change,
        {"queue": position.queue, **to_policy_fields(position.labels), "lacking": lacking},
    )


def _explain_no_package(
    position: AttemptQueuePosition, requirements: str
) -> tuple[str, str, str, dict[str, object]]:
    """Return (code, text, remedy, detail) for an attempt whose workers all lack its package."""
    text = (
        f"no live worker that takes {requirements} has {position.package} "
        f"({_format_node_reasons(position.without_package)})"
    )
    lacking = dict(sorted(position.without_package.items())[:100])
    detail: dict[str, object] = {"queue": position.queue, "package": position.package, "lacking": lacking}
    return "no_package", text, _command("packages show", position.package), detail


def _format_node_reasons(lacks: dict[str, str]) -> str:
    """List what each node lacks, grouping the nodes that have the same reason."""
    by_lack: dict[str, list[str]] = {}
    for id, lack in sorted(lacks.items()):
        by_lack.setdefault(lack, []).append(id)
    groups = [
        ", ".join(ids[:3]) + (f" and {len(ids) - 3} more" if len(ids) > 3 else "") + f": {lack}"
        for lack, ids in list(by_lack.items())[:5]
    ]
    return "; ".join(groups)


def _matching_members(
    members: Iterable[ClusterMember], queue: str, required: Labels
) -> Iterator[ClusterMember]:
    for member in members:
        takes = member.queues is None or queue in member.queues
        if takes and member.slots > 0 and all(member.labels.get(name) == value for name, value in required):
            yield member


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
        what = "the join waits for " if is_join else "waits for "
        yield StepWaitReason(
            step=program.last_steps[segment],
            path=scope.path,
            code="join" if is_join else "steps_before",
            text=what + ("step " if len(steps) == 1 else "steps ") + shown,
            detail={"steps": steps[:100]},
        )


def queue_views(state: State, scheduler: Scheduler) -> list[QueueView]:
    """Return a view of each queue that is paused, has a backlog, or is named by a worker."""
    backlog = scheduler.backlog()
    oldest, handed_out = scheduler.oldest(), scheduler.dispatched_by_queue()
    unfit: dict[str, int] = {}
    lanes = scheduler.waiting_reasons()
    for lane in lanes:
        if (lane.labels or lane.needs_walls or lane.package) and not lane.workers_fitting:
            unfit[lane.queue] = unfit.get(lane.queue, 0) + lane.waiting
    names = {*state.paused_queues, *backlog}
    for worker in scheduler.workers.values():
        names.update(worker.queues or ())
    views = []
    for name in sorted(names):
        fitting = [worker for worker in scheduler.workers.values() if worker.accepts(name)]
        paused = state.paused_queues.get(name)
        view = QueueView(
            name=name,
            waiting=backlog.get(name, 0),
            workers=len(fitting),
            slots=sum(worker.capacity for worker in fitting),
            paused_since=paused.since if paused is not None else None,
            paused_by=paused.by if paused is not None else "",
            claimed_by=paused.claimed_by if paused is not None else "",
            reason=paused.reason if paused is not None else "",
            waiting_since=oldest.get(name),
            handed_out=handed_out.get(name, 0),
            unfit=unfit.get(name, 0),
        )
        in_regions = backlog_by_region(lanes, name)
        views.append(QueueViewInRegions(**asdict(view), by_region=in_regions) if in_regions else view)
    return views
