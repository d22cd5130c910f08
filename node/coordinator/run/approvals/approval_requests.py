"""An approval while people are asked: its question is kept, they are reminded, deputies come in, it is talked about.
Part of `apply`, from feature level 6 on (docs/adr/0035-a-question-is-an-approval.md).

Each of these runs the steps behind the `remind` port: a *reminder*, a body like that of a loop, under the path of the
question and a number. The attempt goes on waiting for its signal meanwhile. Nobody looks at what a reminder gives, or
whether it fails. It is stopped when its question closes, and until it has reported it counts among what its scope has
not resolved: so the step goes on at once, and no scope ends around something that runs.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from node.coordinator.run.approvals.approval_quorum import encode_votes
from node.coordinator.run.approvals.decisions import APPROVAL
from node.coordinator.run.encoded_values import NIL
from node.coordinator.run.lifecycle.loop_summaries import is_summarized
from node.coordinator.state.effects import TimerKey, TimerSet
from node.coordinator.state.executions.approval_request import (
    ENDED,
    ESCALATED,
    REMINDED,
    ApprovalActivity,
    ApprovalRequest,
)
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.feature_levels import LEVEL_0_23
from node.coordinator.state.state import Attempt, Execution, LoopBody, Scope
from node.language import codec
from node.language.messages import StepError, Wait
from node.values.references import ReferenceInvalid, array_of, items_of, object_of

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition

reminders_max: Final = 100
"""Of one question; then it waits on in silence. Another number, here and below, is another rule of `apply`."""
talk_max: Final = 50
"""Times that one question is handed on, asked back or replied to."""
closed_max: Final = 200
closed_bytes_max: Final = 1024 * 1024
"""Questions that an execution keeps when they are over, and bytes of their values: the oldest are forgotten."""
_REMINDER_NUMBERS_PER_TRY: Final = 1000
"""More than a question has reminders. A loop that is tried again has the same paths and keys; what its questions tell
then is another message, and gets other numbers."""
_TOO_LATE_S: Final = 0.1
"""Nobody is told of a question so shortly before its time is over."""
_CLOSED: Final = StepError("cancelled", "the question is not open any more", None, retryable=False)


def approval_request_of(scope: Scope, attempt: Attempt) -> ApprovalRequest:
    """The question of an approval that waits. That of a plain one is kept only when there is something to keep."""
    return attempt.asked or ApprovalRequest(
        attempt.segment, scope.path, attempt.name or "", attempt.since, attempt.due, None, []
    )


def _is_approval(t: Transition, program: Program, attempt: Attempt) -> bool:
    step = program.segments[attempt.segment].steps[0]
    return t.state.level >= 6 and program.plan.step_types[step] == APPROVAL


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
    """A step has begun to wait for a signal. `is_answered`: it would have, but that had come before."""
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
    """Under the key of the attempt's own: whichever rings, `TimerFired` looks at both."""
    key = TimerKey(x.id, attempt.segment, approval.path, attempt.number)
    return [TimerSet(key, approval.due)] if approval.due else []


def close_approval(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    status: str,
    outcome: bytes | None = None,
) -> None:
    """Call before a step's wait for a signal is over. `outcome`: what has decided it."""
    if not _is_approval(t, program, attempt):
        return
    if attempt.asked is None and status == ENDED and len(x.closed or ()) >= closed_max:
        _note_eviction(t, x, program, attempt.segment)
        return  # a long loop is stopped: nothing is to be told of each of its items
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
    if x.ending or t.is_doomed(x, program, scope):
        return  # whoever ends the scope ends what is in it
    body = program.segments[attempt.segment].body
    numbers = range(attempt.items_before - len(approval.talk), attempt.items_before)
    for number in numbers if body is not None and x.scopes else ():
        reminder = (x.scopes or {}).get((body or 0, (*scope.path, number)))
        if reminder is not None and reminder.failed is None:
            t.fail_scope(x, program, reminder, _CLOSED)


def _note_eviction(t: Transition, x: Execution, program: Program, segment: int) -> None:
    """Record that an approval step had a round which `x.closed` does not hold, for `has_ended_round`."""
    step, evicted = program.plan.step_ids[program.segments[segment].steps[0]], x.evicted_approvals or []
    if t.state.level >= LEVEL_0_23 and step not in evicted:
        x.evicted_approvals = [*evicted, step]


def remind(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """A timer of an open question has rung."""
    approval = attempt.asked
    if approval is None or approval.ask is None or not 0 < approval.due <= t.now:
        return
    if 0 < approval.escalate_at <= t.now:
        approval.escalate_at = 0.0
        record_activity(
            t, x, program, scope, attempt, ApprovalActivity(ESCALATED, t.now), approval.ask.deputies
        )
    if 0 < approval.remind_at <= t.now:
        if x.paused is None:  # else they would pile up, and all go out at once
            to = [*approval.deputies, *approval.delegates]
            record_activity(t, x, program, scope, attempt, ApprovalActivity(REMINDED, t.now), to)
        following = approval.remind_at + approval.ask.remind_s
        if following < t.now + approval.ask.remind_s / 2:  # nobody has led for a while: one makes up for all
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
    """Keep what has happened to an open question, and run a reminder of it. `to`: who is to hear of it; of REMINDED
    the approvers do, too."""
    approval = attempt.asked = approval_request_of(scope, attempt)
    approval.talk.append(activity)
    _retain_value(t, x, approval, activity.text)
    segment = program.segments[attempt.segment]
    step, count = program.plan.step_ids[segment.steps[0]], _count(approval, activity.kind)
    journal_has_space = (
        len(x.journal) < t.state.limits.journal_max // 2
    )  # reminders do not fail their execution
    if journal_has_space:
        about = {"step": step, "by": activity.by, "to": activity.to, "count": count}
        t.add_journal_entry(
            x, program, scope, operation_entry(t.now, f"question_{activity.kind}", path=scope.path, **about)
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
        t.open_segment(x, program, reminder, root)


def _names(approvers: bytes | None) -> list[bytes]:
    try:
        return items_of(approvers or NIL) or []
    except ReferenceInvalid:  # they are as a runner has sent them
        return []


def _object(fields: dict[str, bytes]) -> bytes:
    return object_of([(codec.encode(name), value) for name, value in fields.items()])


def _format_time(at: float) -> str | None:
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ") if at > 0 else None


def reminder_ended(t: Transition, x: Execution, program: Program, parent: Scope | None) -> None:
    """Nothing of a reminder runs any more. `around`: the scope of its question, which may have waited for that."""
    if parent is None:
        return
    parent.unresolved -= 1
    if parent.unresolved == 0 and not x.ending and not t.is_doomed(x, program, parent):
        t.scope_done(x, program, parent)
