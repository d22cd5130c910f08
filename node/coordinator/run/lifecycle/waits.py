"""Handles steps that wait for a timer, a signal, the cache or a rate limiter."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from node.coordinator.run.approvals.approval_quorum import encode_votes
from node.coordinator.run.approvals.decisions import APPROVAL, waiting_for
from node.coordinator.run.encoded_values import NIL, RECEIVED, WAIT_MAX_S
from node.coordinator.run.interventions.fork_state import has_saved_items, remaining_wait, resume_saved_loop
from node.coordinator.run.lifecycle.classification import may_use_cached
from node.coordinator.run.recordings.recorded_events import LookupKind, WaitRefusal
from node.coordinator.run.retries.legacy_retries import derive_retry_state
from node.coordinator.state.executions.approval_request import DECIDED, TIMED_OUT
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.flow_control.keyed_state import KeyedLimitExceeded
from node.coordinator.state.state import Attempt, Execution, Scope, Stage, steps_left
from node.feature_levels import CLASSIFICATION_LEVEL, EXTENDED_FIELDS_LEVEL
from node.language import codec
from node.language.durations import format_duration
from node.language.messages import StepError, Wait
from node.values.classified_format import attach_key_row, key_scope_of

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition

_FOUND: Final = b"\x82\xa5found\xc3\xa5value"
_NOT_FOUND: Final = b"\x82\xa5found\xc2\xa5value\xc0"
_KEYED_WAITS: Final = frozenset({"cache_get", "cache_set", "cache_delete", "rate"})


def wait(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, wait: Wait) -> None:
    """Handle a step's request to wait. Park its attempt, or resume it if the outcome is already available."""
    t.drop_resume(x, attempt)
    attempt.number += 1  # a second report of the attempt that asked for the wait is stale
    text = wait.kind if wait.name is None else f"{wait.kind} {wait.name}"
    if scope.brought:
        wait = remaining_wait(t, scope, attempt, wait)
    t.start_step_timeout(program, attempt)
    if wait.kind in _KEYED_WAITS:
        if not _handle_keyed_wait(t, x, program, scope, attempt, wait):
            return
    elif wait.kind == "child":
        if not t.start_child(x, program, scope, attempt, wait):
            return
        text = f"child {attempt.name}"
    elif wait.kind == "signal":
        name = wait.name or ""
        payload = t.count_buffered(x, program, scope, attempt, name)
        if payload is not None:
            t.open_approval(x, program, scope, attempt, wait, is_answered=True)
            t.close_approval(x, program, scope, attempt, DECIDED, payload)
            t.resume(x, program, scope, attempt, RECEIVED + payload)
            return
        attempt.name = name
        attempt.due = t.now + wait.duration_s if wait.duration_s is not None else 0.0
        if (
            wait.data is not None
            and t.state.level >= EXTENDED_FIELDS_LEVEL
            and program.plan.step_types[wait.step] == APPROVAL
        ):
            attempt.approvers = wait.data
            t.count_bytes(x, len(wait.data))
        t.park_with_timeout(x, scope, attempt, Stage.SIGNAL)
        t.open_approval(x, program, scope, attempt, wait)
    elif wait.kind == "until":
        attempt.due = max(wait.until or 0.0, 1e-9)
        attempt.wall = True
        t.park_with_timeout(x, scope, attempt, Stage.TIMER)
    else:
        attempt.due = t.now + max(wait.duration_s or 0.0, 0.0)
        t.park_with_timeout(x, scope, attempt, Stage.TIMER)
    waits = JournalEntry(EntryKind.WAITING, t.now, attempt.segment, scope.path, text=text, number=attempt.due)
    t.add_journal_entry(x, program, scope, waits)


def start_step_timeout(t: Transition, program: Program, attempt: Attempt) -> None:
    """Start a step's `timeout_s` at its first wait."""
    timeout_s = program.timeouts[attempt.segment]
    if timeout_s is not None and not attempt.expires:
        attempt.expires = t.now + timeout_s


def park_with_timeout(t: Transition, x: Execution, scope: Scope, attempt: Attempt, stage: Stage) -> None:
    """Park an attempt, at most until its step times out."""
    if attempt.expires and not (attempt.due and attempt.due < attempt.expires):
        attempt.due = attempt.expires
        attempt.wall = False
    t.park(x, scope, attempt, stage)


def _handle_keyed_wait(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, wait: Wait
) -> bool:
    """Serve a cache or rate limiter request. Return True if the attempt now waits for its reserved time."""
    response = t.read_external(LookupKind.KEYED, _keyed_response, x, scope, attempt, wait)
    if isinstance(response, float):
        attempt.due = response
        t.park_with_timeout(x, scope, attempt, Stage.TIMER)
        return True
    if response is None or isinstance(response, bytes):
        t.resume(x, program, scope, attempt, response or NIL)
    else:
        t.refuse_wait(x, program, scope, attempt, wait, *response)
    return False


def _keyed_response(
    t: Transition, x: Execution, scope: Scope, attempt: Attempt, wait: Wait
) -> bytes | float | WaitRefusal | None:
    keyed, limits = t.state.keyed, t.state.limits.keyed
    key = (x.tenant, wait.name or "")
    try:
        if wait.kind == "rate":
            count, window_s = _rate_of(wait)
            slot = keyed.reserve(key, count, window_s, t.now, limits)
            return slot if slot > t.now else None
        if wait.kind == "cache_set":
            keyed.set(key, wait.data or NIL, wait.duration_s or 0.0, t.now, limits)
            return _found(wait.data or NIL)
        if wait.kind == "cache_get":
            return _cached(t, x, scope, keyed.get(key, t.now))
        return _found(NIL if keyed.delete(key, t.now) else None)
    except KeyedLimitExceeded as error:
        return "limit_exceeded", str(error), True
    except (codec.CodecError, ValueError) as error:
        return "result_invalid", f"{wait.kind}: {error}", False


def refuse_wait(
    t: Transition,
    x: Execution,
    program: Program,
    scope: Scope,
    attempt: Attempt,
    wait: Wait,
    code: str,
    text: str,
    retryable: bool,
) -> None:
    """Fail an attempt whose wait request cannot be served."""
    error = StepError(code, text, program.plan.step_ids[wait.step], retryable)
    t.fail_attempt(x, program, scope, attempt, error, None)


def fire(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Handle an attempt whose timer is due."""
    stage = attempt.stage
    if stage == Stage.DEAD:
        t.expire_dead_letter(x, program, scope, attempt)
        return
    if stage != Stage.BACKOFF and attempt.expires and attempt.due >= attempt.expires and not attempt.wall:
        _time_out(t, x, program, scope, attempt)
        return
    value = encode_votes(attempt)
    if stage == Stage.SIGNAL:
        t.close_approval(x, program, scope, attempt, TIMED_OUT)
    t.unpark(x, scope, attempt, fired=True)
    if stage == Stage.RATE:
        if x.paused is not None or x.is_migrating:
            t.make_ready(x, program, scope, attempt)
        else:
            t.enqueue_attempt(x, program, scope, attempt)
        return
    if stage == Stage.BACKOFF:
        derive_retry_state(t.state, x, program)
        steps = steps_left(x, program, scope, attempt.segment) if scope.brought else None
        again = JournalEntry(
            EntryKind.SCHEDULED, t.now, attempt.segment, scope.path, attempt.failures + 1, steps=steps
        )
        t.add_journal_entry(x, program, scope, again)
        t.make_ready(x, program, scope, attempt)
        return
    if scope.kept and has_saved_items(scope, attempt):
        resume_saved_loop(t, x, program, scope, attempt)
        return
    t.add_journal_entry(x, program, scope, JournalEntry(EntryKind.FIRED, t.now, attempt.segment, scope.path))
    t.resume(x, program, scope, attempt, value)


def _time_out(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Fail a waiting step that has exceeded its `timeout_s`."""
    node = program.last_steps[attempt.segment]
    limit = format_duration(round((program.timeouts[attempt.segment] or 0.0) * 1e9))
    error = StepError("timeout", f"the step did not end within {limit}", node)
    if attempt.loop is not None:
        attempt.due = 0.0
        t.end_loop(x, program, scope, attempt, attempt.loop, error, at_once=True)
        return
    child_id = attempt.name if attempt.stage == Stage.CHILD else None
    if attempt.stage == Stage.SIGNAL:
        t.close_approval(x, program, scope, attempt, TIMED_OUT)
    t.unpark(x, scope, attempt, fired=True)
    t.fail_attempt(x, program, scope, attempt, error, None)
    if child_id is not None:
        t.abandon_or_cancel_child(child_id)


def resume(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, value: bytes
) -> None:
    """Make a step ready again, with `value` as the outcome of its wait."""
    attempt.resume = value
    t.count_bytes(x, len(value))
    t.retain_payloads(x, value)
    t.make_ready(x, program, scope, attempt)


def take_signal(t: Transition, x: Execution, name: str, at: int = 0) -> bytes:
    """Remove and return the buffered signal at index `at`, by default the oldest."""
    signals = x.signals or {}
    payload = signals[name].pop(at)
    if not signals[name]:
        del signals[name]
    t.count_bytes(x, -len(payload))
    return payload


def signal(
    t: Transition,
    x: Execution,
    program: Program,
    name: str,
    payload: bytes,
    to: tuple[Scope, Attempt] | None = None,
) -> None:
    """Deliver a signal to `to`, or to the first attempt that waits for `name`. Buffer it if none does."""
    receiver = to or next(waiting_for(x, name), None)
    if receiver is not None:
        scope, attempt = receiver
        value = t.count_decision(x, program, scope, attempt, payload)
        if value is not None:
            t.close_approval(x, program, scope, attempt, DECIDED, value)
            t.unpark(x, scope, attempt, fired=False)
            t.resume(x, program, scope, attempt, RECEIVED + value)
        return
    if x.signals is None:
        x.signals = {}
    x.signals.setdefault(name, []).append(payload)
    t.count_bytes(x, len(payload))
    t.retain_payloads(x, payload)


def _cached(t: Transition, x: Execution, scope: Scope, value: bytes | None) -> bytes:
    """Encode the result of a cache lookup. A classified value is a miss unless the step may use its keys."""
    lock = key_scope_of(value) if value is not None and t.state.level >= CLASSIFICATION_LEVEL else None
    if lock is None:
        return _found(value)
    return (
        attach_key_row(lock.row, _found(value)) if may_use_cached(t.state, x, scope, lock.row) else _NOT_FOUND
    )


def _found(value: bytes | None) -> bytes:
    """Encode `{"found": …, "value": …}` for an encoded value, or for None as a miss."""
    return _FOUND + value if value is not None else _NOT_FOUND


def _rate_of(wait: Wait) -> tuple[int, float]:
    """Return (count, window in seconds) of a rate wait. Raises `ValueError` or `CodecError`."""
    request: Any = codec.decode(wait.data or NIL)
    if type(request) is not dict:
        raise ValueError("needs an object")
    count, window_s = request.get("count"), request.get("window_s")
    if type(count) is not float or not 1 <= count <= 2**31:
        raise ValueError("count must be a number of at least 1")
    if type(window_s) is not float or not 0 < window_s <= WAIT_MAX_S:
        raise ValueError("window_s must be a number above 0")
    return int(count), window_s
