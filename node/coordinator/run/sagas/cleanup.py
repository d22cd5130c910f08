"""Runs the cleanup of an execution: its compensations, one at a time and latest first, and then its `finally` steps.

Such an execution does not use `Execution.ending`, which would stop every step. Its normal flow fails like a loop body
instead, and handlers are unaffected by that.
"""

from __future__ import annotations

from node.coordinator.run.calls.abandoned_calls import may_be_failing, retry_needs_undone_call
from node.coordinator.run.calls.turns import start_waiting_calls
from node.coordinator.run.encoded_values import error_for_journal, truncate_error
from node.coordinator.run.interventions.operator_actions import resume_paused_attempts
from node.coordinator.run.lifecycle.activation import open_segment
from node.coordinator.run.lifecycle.loop_summaries import summary_threshold
from node.coordinator.run.lifecycle.termination import finish, settle, stop_scope, subtree
from node.coordinator.run.lifecycle.timeouts import suspend_timeout
from node.coordinator.run.retries.retry_tracking import resolved_by_key
from node.coordinator.run.sagas.cancellation import STOPPED, return_signals, take_unread_signals
from node.coordinator.run.sagas.cleanup_records import record_event, record_failure
from node.coordinator.run.sagas.compensations import (
    blocking_writes,
    count_saga_bytes,
    make_due,
    set_wait,
    take_compensation,
)
from node.coordinator.run.transition import Transition
from node.coordinator.state.effects import EndedChild
from node.coordinator.state.executions.deadletters import BY_POLICY
from node.coordinator.state.executions.execution import Execution, LoopBody
from node.coordinator.state.executions.journal import format_step_error
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.saga import (
    PERSON,
    RESTARTED,
    Compensation,
    FailedHandler,
    Saga,
)
from node.coordinator.state.executions.scopes import partial_body_bytes, scopes_of
from node.language import codec
from node.language.messages import StepError
from node.schema.feature_levels import LEVEL_0_24


def conclude(t: Transition, x: Execution, program: Program, outcome: str, error: StepError | None) -> None:
    """End the normal flow with this outcome. The first outcome is final, except that a restart can be cancelled."""
    saga = x.saga
    assert saga is not None, "the caller has checked"
    if saga.outcome not in ("", RESTARTED):
        return
    saga.outcome, x.error = outcome, error
    suspend_timeout(t, x)
    x.deadline_left = 0.0
    if outcome != "completed" and x.failed is None:
        _stop_normal_flow(t, x, program, error or STOPPED)
    if x.status:
        return
    if x.paused is not None and (outcome == "cancelled" or x.paused.by == BY_POLICY):
        x.paused = None
    x.is_migrating = False
    if x.paused is None:
        resume_paused_attempts(t, x, program)
    advance_cleanup(t, x, program)


def _stop_normal_flow(t: Transition, x: Execution, program: Program, error: StepError) -> None:
    scopes = [scope for scope in scopes_of(x) if scope.body not in program.handler_of]
    # A successor, or a retry of a function, waits for the signals again.
    waits_again = x.calls is not None or (x.saga is not None and x.saga.outcome == RESTARTED)
    signals = (
        take_unread_signals(a for scope in scopes for a in scope.attempts.values()) if waits_again else []
    )
    for scope in scopes:
        scope.failed = scope.failed or error
    for scope in scopes:
        stop_scope(t, x, program, scope)
    return_signals(t, x, program, signals)
    for scope in reversed(scopes[1:]):
        if (scope.body, scope.path) in (x.scopes or {}):
            settle(t, x, program, scope)


def advance_cleanup(t: Transition, x: Execution, program: Program) -> None:
    """Take the next step of the cleanup, unless something still runs that has to end first."""
    if x.calls is not None and x.calls.to_reopen:
        start_waiting_calls(t, x, program)
    saga = x.saga
    if saga is None or x.status or x.ending or saga.running is not None or saga.finally_status == "running":
        return
    if saga.waits_for == PERSON and not any(blocking_writes(x, program)):
        set_wait(x, saga, "")
    is_stopping = saga.stopping and any(entry.is_due for entry in saga.stopping.values())
    if not (saga.outcome or saga.due or is_stopping):
        set_wait(x, saga, "")
        return
    if saga.outcome and (x.attempts or x.scopes):
        return
    if not saga.outcome and x.calls is not None and may_be_failing(x.calls):
        return
    if any(attempt.is_cancelled for scope in scopes_of(x) for attempt in scope.attempts.values()):
        return
    if saga.stopping:
        saga.running_key, entry = next(iter(saga.stopping.items()))
        # This is a copy, because a decoded state could not share one object between two fields.
        saga.running = Compensation(entry.step, entry.path, 0, child=entry.child)
        _wait_for_child(t, x, saga, saga.running)
        return
    if saga.outcome in ("failed", "cancelled"):
        make_due(saga, list(saga.pending))
    if (saga.due or saga.outcome == RESTARTED) and any(blocking_writes(x, program)):
        if saga.waits_for != PERSON:
            record_event(t, x, "cleanup_blocked")
        set_wait(x, saga, PERSON)
        return
    set_wait(x, saga, "")
    if saga.due:
        _start_compensation(t, x, program, saga)
    elif saga.outcome == RESTARTED:
        t.restart(x, program)
    elif saga.outcome and not _start_finally(t, x, program, saga):
        if x.calls is not None and saga.outcome != "completed" and not saga.is_compensated:
            saga.is_compensated = t.state.level >= LEVEL_0_24 and retry_needs_undone_call(x, x.calls, program)
        finish(t, x, saga.outcome)


def _start_compensation(t: Transition, x: Execution, program: Program, saga: Saga) -> None:
    saga.running_key, entry = saga.due.popitem()
    saga.running = entry
    saga.is_compensated |= saga.outcome in ("failed", "cancelled")
    record_event(t, x, "compensation_started", entry, child=entry.child)
    if entry.child:
        _wait_for_child(t, x, saga, entry)
        return
    ids = program.plan.step_ids
    body = program.undo_of[program.segment_of(ids.index(entry.step))]
    outputs = {ids.index(step): value for step, value in entry.values.items() if step in ids}
    count_saga_bytes(t, x, -sum(map(len, entry.values.values())))
    entry.values = {}
    _open_handler(t, x, program, saga, body, entry.path, outputs, entry.item)


def _wait_for_child(t: Transition, x: Execution, saga: Saga, entry: Compensation) -> None:
    """Wait for a child (child_cleanup.py). If it has already ended, the leader supplies its record."""
    set_wait(x, saga, entry.child)
    t.fx.ended_children.append(EndedChild(x.id, entry.step, entry.path, entry.child))


def _start_finally(t: Transition, x: Execution, program: Program, saga: Saga) -> bool:
    """Start the `finally` steps, and return True, if the workflow has any that have not run."""
    body = next((each for each in program.handlers if program.bodies[each].is_finally), None)
    if body is None or saga.finally_status:
        return False
    saga.finally_status = "running"
    error = None
    if x.error is not None:
        shown = truncate_error(x.error)
        error = {"code": shown.code, "message": format_step_error(shown), "step": shown.node}
    outcome = {"status": saga.outcome, "error": error, "compensation": saga.compensation_status}
    record_event(t, x, "finally_started", status=saga.outcome)
    _open_handler(
        t, x, program, saga, body, (), {}, codec.encode({"item": outcome, "index": 0.0, "outer": None})
    )
    return True


def _open_handler(
    t: Transition,
    x: Execution,
    program: Program,
    saga: Saga,
    body: int,
    path: tuple[int, ...],
    outputs: dict[int, bytes],
    item: bytes | None,
) -> None:
    size = program.scope_size[body]
    scope = LoopBody(body, (*path, saga.started), bytearray(size), size, {}, outputs, {}, item, chosen=[])
    scope.is_summed = len(x.journal) > summary_threshold(t)
    saga.started += 1
    t.count_bytes(x, sum(map(len, outputs.values())))
    x.scopes = x.scopes or {}
    x.scopes[body, scope.path] = scope
    for segment in program.roots[body]:
        open_segment(t, x, program, scope, segment)


def handler_ended(
    t: Transition, x: Execution, program: Program, scope: LoopBody, error: StepError | None
) -> None:
    """Continue the cleanup after a compensation, or the `finally` steps, have completed or were given up."""
    saga = x.saga
    assert saga is not None
    assert x.scopes is not None
    for each in list(subtree(t, x, program, scope)):
        t.count_bytes(x, -partial_body_bytes(each))
        del x.scopes[each.body, each.path]
    if saga.running is not None:
        compensation_ended(t, x, program, saga, error)
        return
    saga.finally_status = "completed" if error is None else "failed"
    record_event(t, x, f"finally_{saga.finally_status}")
    if error is not None:
        saga.failures.append(FailedHandler("", (), error_for_journal(x, error)))
    advance_cleanup(t, x, program)


def compensation_ended(
    t: Transition, x: Execution, program: Program, saga: Saga, error: StepError | None
) -> None:
    """Record the end of the running compensation, and continue with the next one."""
    entry, key = saga.running, saga.running_key
    assert entry is not None
    count_saga_bytes(t, x, -entry.size)
    saga.running, saga.running_key = None, ""
    set_wait(x, saga, "")
    if error is None:
        saga.completed += 1
        record_event(t, x, "compensation_completed", entry)
    else:
        record_failure(t, x, saga, entry, error)
    if error is None and not entry.child:
        resolved_by_key(x, key)  # A write that was in doubt has no effect now.
    advance_cleanup(t, x, program)


def resolve_write(t: Transition, x: Execution, key: str, result: bytes | None) -> None:
    """Apply a person's finding about an in-doubt write. `result` is None if the write did not take effect."""
    saga = x.saga
    assert saga is not None
    is_of_child = x.retry_state is not None and key in x.retry_state.children
    resolved_by_key(x, key)
    entry = saga.due.get(key) or saga.pending.get(key)
    if (
        entry is None or is_of_child
    ):  # A completed child is compensated, whatever became of one of its writes.
        return
    if result is None:
        take_compensation(t, x, key)
        return
    count_saga_bytes(t, x, len(result) - len(entry.values.get(entry.step, b"")))
    t.retain_payloads(x, result)
    entry.values[entry.step] = result
