"""The lifecycle of an approval request: opening, reminders, escalation, discussion and closing.

Each activity runs the steps after the `remind` port as a *reminder*. That is a body like a loop's, whose path is the
approval's path plus a number. Meanwhile the attempt keeps waiting for its signal. The result or failure of a reminder
is ignored.

A reminder is stopped when its request closes, and counts as unresolved in its scope until it has reported. So the
approval step continues immediately, but its scope cannot end while a reminder runs.

Part of `apply`. See docs/internals/adr/0035-approval-forms.md.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from node.coordinator.run.approvals.approval_quorum import encode_votes
from node.coordinator.run.approvals.decisions import APPROVAL
from node.coordinator.run.encoded_values import NIL
from node.coordinator.run.lifecycle.activation import open_segment
from node.coordinator.run.lifecycle.loop_summaries import add_journal_entry, is_summarized
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.approval_request import (
    ENDED,
    ESCALATED,
    REMINDED,
    ApprovalActivity,
    ApprovalRequest,
)
from node.coordinator.state.executions.execution import Attempt, Execution, LoopBody, Scope
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.old_levels import level_1, level_19
from node.coordinator.state.timers import TimerKey, TimerSet
from node.language import codec
from node.language.messages import Wait
from node.values.references import ReferenceInvalid, array_of, items_of, object_of

reminders_max: Final = 100
"""The maximum reminders per request, after which it waits silently.

Changing this or any constant below changes the rules of `apply`.
"""
talk_max: Final = 50
"""The maximum number of delegations, clarification requests and replies per request."""
closed_max: Final = 200
closed_bytes_max: Final = 1024 * 1024
"""The maximum number and total size of an execution's closed requests. The oldest are evicted."""
_REMINDER_NUMBERS_PER_TRY: Final = 1000
"""The range of reminder numbers for each try of a loop. It exceeds the reminders that one request can have.

A retried loop reuses its paths and idempotency keys, but its reminders are new messages and need new numbers.
"""
_TOO_LATE_S: Final = 0.1
"""The time before a request's deadline in which no reminder or escalation is sent."""


def approval_request_of(scope: Scope, attempt: Attempt) -> ApprovalRequest:
    """Return the request of a waiting approval. For a plain approval that has not stored one, build it."""
    return attempt.asked or ApprovalRequest(
        attempt.segment, scope.path, attempt.name or "", attempt.since, attempt.due, None, []
    )


def _is_approval(t: Transition, program: Program, attempt: Attempt) -> bool:
    step = program.segments[attempt.segment].steps[0]
    return not level_1.applies(t.state) and program.plan.step_types[step] == APPROVAL


def open_approval(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    wait: Wait,
    *,
    is_answered: bool = False,
) -> None:
    """Open an approval request for a step that starts to wait for a signal, if it is an approval.

    `is_answered` means that the signal has already arrived, so the step does not wait.
    """
    ask = wait.ask
    if (ask is None and not is_answered) or not _is_approval(t, program, attempt):
        return
    approval = attempt.asked = ApprovalRequest(
        attempt.segment, scope.path, wait.name or "", t.now, attempt.due, ask, []
    )
    for value in approval.values():
        _retain_value(t, x, approval, value)
    if ask is not None and not is_answered:
        approval.remind_at = _if_before_deadline(approval, t.now + ask.remind_s) if ask.remind_s > 0 else 0.0
        approval.escalate_at = (
            _if_before_deadline(approval, t.now + max(ask.escalate_s, 1e-3)) if ask.deputies else 0.0
        )
        t.fx.timers += _timer(x, attempt, approval)


def _retain_value(t: Transition, x: Execution, approval: ApprovalRequest, value: bytes | None) -> None:
    if value is not None:
        approval.size += len(value)
        t.count_bytes(x, len(value))
        t.retain_payloads(x, value)


def _if_before_deadline(approval: ApprovalRequest, at: float) -> float:
    return at if not approval.until or at < approval.until - _TOO_LATE_S else 0.0


def _timer(x: Execution, attempt: Attempt, approval: ApprovalRequest) -> list[TimerSet]:
    """Return the reminder timer, if any. It shares the key of the attempt's timer, and `TimerFired` checks both."""
    key = TimerKey(x.id, attempt.segment, approval.path, attempt.number)
    return [TimerSet(key, approval.due)] if approval.due else []


def archive_approval(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    status: str,
    outcome: bytes | None,
) -> ApprovalRequest | None:
    """Move a step's approval request, if it has one, to the execution's closed requests, and return it."""
    if not _is_approval(t, program, attempt):
        return None
    if attempt.asked is None and status == ENDED and len(x.closed or ()) >= closed_max:
        _note_eviction(t, x, program, attempt.segment)
        return None  # a long loop is being stopped, and its items are not worth listing
    approval, attempt.asked = approval_request_of(scope, attempt), None
    t.fx.timers_cleared += _timer(x, attempt, approval)
    approval.status, approval.closed_at = status, t.now
    approval.remind_at = approval.escalate_at = 0.0
    approval.approvers = attempt.approvers
    approval.outcome = encode_votes(attempt) if outcome is None and attempt.decided else outcome
    _retain_value(t, x, approval, approval.approvers)
    _retain_value(t, x, approval, approval.outcome)
    closed = x.closed = x.closed or []
    closed.append(approval)
    size = sum([each.size for each in closed])
    while len(closed) > closed_max or (size > closed_bytes_max and len(closed) > 1):
        evicted = closed.pop(0)
        size -= evicted.size
        t.count_bytes(x, -evicted.size)
        _note_eviction(t, x, program, evicted.segment)
    return approval


def _note_eviction(t: Transition, x: Execution, program: Program, segment: int) -> None:
    """Record that an approval step had a round which `x.closed` does not hold, for `has_ended_round`."""
    step, evicted = program.plan.step_ids[program.segments[segment].steps[0]], x.evicted_approvals or []
    if not level_19.applies(t.state) and step not in evicted:
        x.evicted_approvals = [*evicted, step]


def remind(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Send the escalation or the reminder that is due for an open request."""
    approval = attempt.asked
    if approval is None or approval.ask is None or not 0 < approval.due <= t.now:
        return
    if 0 < approval.escalate_at <= t.now:
        approval.escalate_at = 0.0
        record_activity(
            t, x, program, scope, attempt, ApprovalActivity(ESCALATED, t.now), approval.ask.deputies
        )
    if 0 < approval.remind_at <= t.now:
        if x.paused is None:  # or they would pile up and all be sent at once
            to = [*approval.deputies, *approval.delegates]
            record_activity(t, x, program, scope, attempt, ApprovalActivity(REMINDED, t.now), to)
        following = approval.remind_at + approval.ask.remind_s
        if following < t.now + approval.ask.remind_s / 2:  # after a time without a leader, send only one
            following = t.now + approval.ask.remind_s
        approval.remind_at = (
            _if_before_deadline(approval, following) if _count(approval, REMINDED) < reminders_max else 0.0
        )
    t.fx.timers += _timer(x, attempt, approval)


def _count(approval: ApprovalRequest, kind: str) -> int:
    return sum(activity.kind == kind for activity in approval.talk)


def record_activity(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    activity: ApprovalActivity,
    to: Sequence[str],
) -> None:
    """Record an activity on an open request, and run the reminder steps for it.

    `to` lists the recipients. For `REMINDED`, the approvers are added.
    """
    approval = attempt.asked = approval_request_of(scope, attempt)
    approval.talk.append(activity)
    _retain_value(t, x, approval, activity.text)
    segment = program.segments[attempt.segment]
    step, count = program.plan.step_ids[segment.steps[0]], _count(approval, activity.kind)
    # reminders must not fail the execution
    journal_has_space = len(x.journal) < t.state.limits.journal_max // 2
    if journal_has_space:
        about = {"step": step, "by": activity.by, "to": activity.to, "count": count}
        add_journal_entry(
            t,
            x,
            program,
            scope,
            operation_entry(t.now, f"question_{activity.kind}", path=scope.path, **about),
        )
    if segment.body is None:
        return
    names = [*(_names(attempt.approvers) if activity.kind == REMINDED else ()), *map(codec.encode, to)]
    notice = {
        "kind": codec.encode(activity.kind),
        "count": codec.encode(float(count)),
        "step": codec.encode(step),
        "title": (approval.ask.title if approval.ask is not None else None) or NIL,
        "to": array_of(list(dict.fromkeys(names))),
        "by": codec.encode(activity.by or None),
        "text": activity.text or NIL,
        "until": codec.encode(_format_time(approval.until)),
    }
    number = attempt.items_before or x.loops_again * _REMINDER_NUMBERS_PER_TRY
    attempt.items_before, size = number + 1, program.scope_size[segment.body]
    item = _object(
        {"item": _object(notice), "index": codec.encode(len(approval.talk) - 1.0), "outer": scope.item or NIL}
    )
    reminder = LoopBody(
        segment.body, (*scope.path, number), bytearray(size), size, {}, {}, {}, item, chosen=[]
    )
    reminder.is_summed = is_summarized(scope) or not journal_has_space
    x.scopes = x.scopes or {}
    x.scopes[reminder.body, reminder.path] = reminder
    scope.unresolved += 1
    for root in program.roots[segment.body]:
        open_segment(t, x, program, reminder, root)


def _names(approvers: bytes | None) -> list[bytes]:
    try:
        return items_of(approvers or NIL) or []
    except ReferenceInvalid:  # they come unvalidated from a runner
        return []


def _object(fields: dict[str, bytes]) -> bytes:
    return object_of([(codec.encode(name), value) for name, value in fields.items()])


def _format_time(at: float) -> str | None:
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ") if at > 0 else None
