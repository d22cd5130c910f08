"""Steps that wait: for a time, a signal, what executions share by key."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from node.coordinator.run.brought import has_rounds_ahead, rest_of_wait, take_up_rounds
from node.coordinator.run.counting import decided_value
from node.coordinator.run.decisions import APPROVAL, waiting_for
from node.coordinator.run.legacy_retries import derive_retry_state
from node.coordinator.run.marking import may_borrow
from node.coordinator.run.moves import About, Refusing
from node.coordinator.run.values import NIL, RECEIVED, WAIT_MAX_S
from node.coordinator.state.asked import DECIDED, TIMED_OUT
from node.coordinator.state.journal import Entry, Kind
from node.coordinator.state.keyed import KeyedFull
from node.coordinator.state.program import Program
from node.coordinator.state.state import Attempt, Execution, Scope, Stage, steps_left
from node.values.marked import lending, lock_of
from workflow import codec
from workflow.durations import format_duration
from workflow.messages import StepError, Wait

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition

_FOUND: Final = b"\x82\xa5found\xc3\xa5value"
_NOT_FOUND: Final = b"\x82\xa5found\xc2\xa5value\xc0"
_KEYED_WAITS: Final = frozenset({"cache_get", "cache_set", "cache_delete", "rate"})


def wait(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, wait: Wait) -> None:
    """The step asks to be called again later: park it, unless the answer is there."""
    t.drop_resume(x, attempt)
    attempt.number += 1  # a second report of the attempt that asked for the wait is stale
    text = wait.kind if wait.name is None else f"{wait.kind} {wait.name}"
    if scope.brought:
        wait = rest_of_wait(t, scope, attempt, wait)
    t.start_clock(program, attempt)
    if wait.kind in _KEYED_WAITS:
        if not _ask_keyed(t, x, program, scope, attempt, wait):
            return
    elif wait.kind == "child":
        if not t.start_child(x, program, scope, attempt, wait):
            return
        text = f"child {attempt.name}"
    elif wait.kind == "signal":
        name = wait.name or ""
        payload = t.count_kept(x, program, scope, attempt, name)
        if payload is not None:
            t.open_question(x, program, scope, attempt, wait, is_answered=True)
            t.close_question(x, program, scope, attempt, DECIDED, payload)
            t.resume(x, program, scope, attempt, RECEIVED + payload)
            return
        attempt.name = name
        attempt.due = t.now + wait.duration_s if wait.duration_s is not None else 0.0
        if wait.data is not None and t.state.level >= 2 and program.plan.step_types[wait.step] == APPROVAL:
            attempt.approvers = wait.data
            t.hold(x, len(wait.data))
        t.park_at_most(x, scope, attempt, Stage.SIGNAL)
        t.open_question(x, program, scope, attempt, wait)
    elif wait.kind == "until":
        attempt.due = max(wait.until or 0.0, 1e-9)
        attempt.wall = True
        t.park_at_most(x, scope, attempt, Stage.TIMER)
    else:
        attempt.due = t.now + max(wait.duration_s or 0.0, 0.0)
        t.park_at_most(x, scope, attempt, Stage.TIMER)
    waits = Entry(Kind.WAITING, t.now, attempt.segment, scope.path, text=text, number=attempt.due)
    t.note(x, program, scope, waits)


def start_clock(t: Transition, program: Program, attempt: Attempt) -> None:
    """A step that waits is bounded by its timeout_s from its first wait on."""
    timeout_s = program.timeouts[attempt.segment]
    if timeout_s is not None and not attempt.expires:
        attempt.expires = t.now + timeout_s


def park_at_most(t: Transition, x: Execution, scope: Scope, attempt: Attempt, stage: Stage) -> None:
    """Park, but not beyond the time that the step has."""
    if attempt.expires and not (attempt.due and attempt.due < attempt.expires):
        attempt.due = attempt.expires
        attempt.wall = False
    t.park(x, scope, attempt, stage)


def _ask_keyed(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, wait: Wait
) -> bool:
    """Answer from what executions share by key. True: the attempt is parked until its slot comes."""
    answer = t.outside(About.KEYED, _keyed_answer, x, scope, attempt, wait)
    if isinstance(answer, float):
        attempt.due = answer
        t.park_at_most(x, scope, attempt, Stage.TIMER)
        return True
    if answer is None or isinstance(answer, bytes):
        t.resume(x, program, scope, attempt, answer or NIL)
    else:
        t.refuse_wait(x, program, scope, attempt, wait, *answer)
    return False


def _keyed_answer(
    t: Transition, x: Execution, scope: Scope, attempt: Attempt, wait: Wait
) -> bytes | float | Refusing | None:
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
    except KeyedFull as error:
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
    """What the step asks for cannot be: its attempt has failed."""
    error = StepError(code, text, program.plan.step_ids[wait.step], retryable)
    t.fail_attempt(x, program, scope, attempt, error, None)


def fire(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """The attempt's timer is due."""
    stage = attempt.stage
    if stage == Stage.DEAD:
        t.expire_letter(x, program, scope, attempt)
        return
    if stage != Stage.BACKOFF and attempt.expires and attempt.due >= attempt.expires and not attempt.wall:
        _time_out(t, x, program, scope, attempt)
        return
    value = decided_value(attempt)
    if stage == Stage.SIGNAL:
        t.close_question(x, program, scope, attempt, TIMED_OUT)
    t.unpark(x, scope, attempt, fired=True)
    if stage == Stage.RATE:
        if x.paused is not None or x.is_migrating:
            t.make_ready(x, program, scope, attempt)
        else:
            t.may_run(x, program, scope, attempt)
        return
    if stage == Stage.BACKOFF:
        derive_retry_state(t.state, x, program)
        steps = steps_left(x, program, scope, attempt.segment) if scope.brought else None
        again = Entry(Kind.SCHEDULED, t.now, attempt.segment, scope.path, attempt.failures + 1, steps=steps)
        t.note(x, program, scope, again)
        t.make_ready(x, program, scope, attempt)
        return
    if scope.kept and has_rounds_ahead(scope, attempt):
        take_up_rounds(t, x, program, scope, attempt)
        return
    t.note(x, program, scope, Entry(Kind.FIRED, t.now, attempt.segment, scope.path))
    t.resume(x, program, scope, attempt, value)


def _time_out(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """A step that waits has used up its timeout_s."""
    node = program.last_steps[attempt.segment]
    limit = format_duration(round((program.timeouts[attempt.segment] or 0.0) * 1e9))
    error = StepError("timeout", f"the step did not end within {limit}", node)
    if attempt.loop is not None:
        attempt.due = 0.0
        t.end_loop(x, program, scope, attempt, attempt.loop, error, at_once=True)
        return
    child_id = attempt.name if attempt.stage == Stage.CHILD else None
    if attempt.stage == Stage.SIGNAL:
        t.close_question(x, program, scope, attempt, TIMED_OUT)
    t.unpark(x, scope, attempt, fired=True)
    t.fail_attempt(x, program, scope, attempt, error, None)
    if child_id is not None:
        t.leave_child(child_id)


def resume(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, value: bytes
) -> None:
    """The wait is over with this value: the step goes on."""
    attempt.resume = value
    t.hold(x, len(value))
    t.refer(x, value)
    t.make_ready(x, program, scope, attempt)


def take_signal(t: Transition, x: Execution, name: str, at: int = 0) -> bytes:
    """One that was kept: the oldest, or that at this place."""
    signals = x.signals or {}
    payload = signals[name].pop(at)
    if not signals[name]:
        del signals[name]
    t.hold(x, -len(payload))
    return payload


def signal(
    t: Transition,
    x: Execution,
    program: Program,
    name: str,
    payload: bytes,
    to: tuple[Scope, Attempt] | None = None,
) -> None:
    """Hand the payload to this attempt, or the first one that waits for `name`; or keep it."""
    taker = to or next(waiting_for(x, name), None)
    if taker is not None:
        scope, attempt = taker
        value = t.count_decision(x, program, scope, attempt, payload)
        if value is not None:
            t.close_question(x, program, scope, attempt, DECIDED, value)
            t.unpark(x, scope, attempt, fired=False)
            t.resume(x, program, scope, attempt, RECEIVED + value)
        return
    if x.signals is None:
        x.signals = {}
    x.signals.setdefault(name, []).append(payload)
    t.hold(x, len(payload))
    t.refer(x, payload)


def _cached(t: Transition, x: Execution, scope: Scope, value: bytes | None) -> bytes:
    """What a step finds in the cache: of a marked value nothing, unless it may have its keys."""
    lock = lock_of(value) if value is not None and t.state.level >= 8 else None
    if lock is None:
        return _found(value)
    return lending(lock.row, _found(value)) if may_borrow(t.state, x, scope, lock.row) else _NOT_FOUND


def _found(value: bytes | None) -> bytes:
    """`{"found": …, "value": …}` of an encoded value, None for none."""
    return _FOUND + value if value is not None else _NOT_FOUND


def _rate_of(wait: Wait) -> tuple[int, float]:
    """(count, window in seconds) of a rate wait. Raises ValueError, CodecError."""
    request: Any = codec.decode(wait.data or NIL)
    if type(request) is not dict:
        raise ValueError("needs an object")
    count, window_s = request.get("count"), request.get("window_s")
    if type(count) is not float or not 1 <= count <= 2**31:
        raise ValueError("count must be a number of at least 1")
    if type(window_s) is not float or not 0 < window_s <= WAIT_MAX_S:
        raise ValueError("window_s must be a number above 0")
    return int(count), window_s
