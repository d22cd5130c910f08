"""Business keys, delayed starts, and the `debounce` and `batch` policies.

Before admission.py, a start passes up to three gates:

- `Gate.WINDOW`: Later starts with the same key join the execution, until its window closes.
- `Gate.KEY`: The conflict rule applies. An execution holds its key from here until it has its final status.
- `Gate.DELAY`: The execution waits for its start time.
"""

from __future__ import annotations

from typing import Final

from node.coordinator.run.lifecycle.admission import begin
from node.coordinator.run.lifecycle.termination import end_execution, leave_gate
from node.coordinator.run.lifecycle.timeouts import start_timeout, suspend_timeout
from node.coordinator.run.transition import Transition
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.active_time import update_stopwatch
from node.coordinator.state.executions.execution import Execution, Gate, PendingStart, Stage
from node.coordinator.state.executions.journal import EntryKind, JournalEntry, operation_entry
from node.coordinator.state.executions.key_index import BusinessKey, business_key_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import decided_status, scopes_of
from node.coordinator.state.executions.start_options import StartOptions as StartOptions
from node.coordinator.state.state import State
from node.coordinator.state.timers import GATE_TIMER, TimerKey, TimerSet
from node.language import codec
from node.language.messages import StepError
from node.schema.feature_levels import LEVEL_0_24
from node.values.references import array_of, fields_of, object_of

KEY_IN_USE: Final = "key_in_use"
key_waiters_max: Final = 1000
"""The maximum number of executions that wait for one key. Changing it changes the rules of `apply`."""
batch_bytes_max: Final = 1024 * 1024
"""A batch closes once its inputs take this many bytes. Changing it changes the rules of `apply`."""
_BATCH: Final = codec.encode("batch")
_NO_INPUTS: Final = codec.encode({})
NO_OPTIONS: Final = StartOptions()


def why_key_in_use(state: State, key: BusinessKey) -> str:
    """Return why an execution cannot take this key now, or "" if it can."""
    claimants = state.business_keys.claimants(key) if key[2] else ()
    return f"execution {claimants[0].id} holds the business key" if claimants else ""


def child_waits_for_key(state: State, parent: Execution, key: BusinessKey) -> bool:
    """Return whether a new child waits for its key, because a child that is no longer needed is cleaning up.

    The children of such a cleanup never wait, because the cleanup may itself hold the key.
    """
    if state.level < LEVEL_0_24 or not key[2] or _is_unwanted(state, parent):
        return False
    claimants = state.business_keys.claimants(key)
    return all(_is_unwanted(state, each) for each in claimants) if claimants else _will_reopen_child(parent)


def _is_unwanted(state: State, x: Execution) -> bool:
    """Return whether the execution, or an ancestor, is being stopped or compensated by its parent."""
    while x.parent is not None and x.parent.on_cancel == "cancel":
        parent = state.executions.get(x.parent.id)
        if x.stopped_by_parent or parent is None:
            return x.stopped_by_parent
        if parent.saga is not None and parent.saga.awaits(x.id):
            return True
        x = parent
    return False


def _will_reopen_child(x: Execution) -> bool:
    """Return whether a completed child, which has freed its key, is due to compensate its writes."""
    saga = x.saga
    if saga is None:
        return False
    running = [] if saga.running is None or saga.running_key in saga.stopping else [saga.running]
    return any(entry.child for entry in [*running, *saga.due.values()])


def queue_child(t: Transition, child: Execution) -> None:
    """Make a child that has just been accepted wait for its key. Its recording has not started."""
    child.pending_start = PendingStart("queue")
    suspend_timeout(t, child)
    child.deadline_left = 0.0
    _wait(t, child, Gate.KEY)
    t.recorder.begin_recording(child)


def offer_keys_to_children(t: Transition, x: Execution) -> None:
    """Let the children that wait for their keys try again, after another child has finished its cleanup."""
    for scope in scopes_of(x) if t.state.level >= LEVEL_0_24 else ():
        for attempt in scope.attempts.values():
            child = t.state.executions.awake.get(attempt.name or "") if attempt.stage == Stage.CHILD else None
            if child is not None and child.gate == Gate.KEY:
                t.freed_keys += (business_key_of(child),)


def execution_to_join(
    state: State, program: Program, key: BusinessKey, options: StartOptions
) -> Execution | None:
    """Return the execution that takes the place of a new one, if there is one."""
    if program.plan.window is not None:
        return state.business_keys.collector(key)
    claimants = state.business_keys.claimants(key) if options.on_conflict == "use_existing" else ()
    return claimants[0] if claimants else None


def key_refusal(
    state: State, program: Program, key: BusinessKey, options: StartOptions
) -> CommandRefused | None:
    """Return the refusal of a start that joins no execution, or None if its key allows it."""
    users = state.business_keys.users(key)
    rule = options.conflict_rule(program)
    if len(users) > key_waiters_max and rule != "replace":
        text = f"{len(users) - 1} executions already wait for the business key"
        return CommandRefused("overloaded", text, limit="key_waiters_max")
    in_use = why_key_in_use(state, key) if rule == "reject" and program.plan.window is None else ""
    return CommandRefused(KEY_IN_USE, in_use) if in_use else None


def begin_keyed(
    t: Transition, x: Execution, program: Program, key: str, options: StartOptions, *, passes_budgets: bool
) -> None:
    """Begin an execution that has just been accepted, and whose recording has not started."""
    x.business_key = key
    x.pending_start = pending = PendingStart(options.conflict_rule(program), options.start_at)
    pending.passes_budgets = passes_budgets
    suspend_timeout(t, x)
    x.deadline_left = 0.0
    if program.plan.window is None:
        _wait(t, x, Gate.KEY)
        t.state.business_keys.add(x)
        _claim_key(t, x, program)
        return
    _wait(t, x, Gate.WINDOW)
    t.state.business_keys.add(x)
    pending.starts = 0
    _collect(t, x, program, x.context)


def join_window(t: Transition, x: Execution, context: bytes | None, options: StartOptions) -> None:
    """Add a start to the execution that collects the starts of its key. The latest inputs and options win."""
    program = t.state.definitions[x.plan].program
    assert x.pending_start is not None
    x.pending_start.on_conflict, x.pending_start.start_at = options.conflict_rule(program), options.start_at
    _set_context(t, x, context)
    _collect(t, x, program, context)


def _collect(t: Transition, x: Execution, program: Program, context: bytes | None) -> None:
    window, pending = program.plan.window, x.pending_start
    assert pending is not None
    pending.starts += 1
    if window is not None and window.size:
        pending.batch.append(context or _NO_INPUTS)
        pending.batch_bytes += len(pending.batch[-1])
        t.count_bytes(x, len(pending.batch[-1]))
    closes_at = min(t.now + window.wait_s, x.created_at + window.max_wait_s) if window is not None else t.now
    is_full = window is not None and 0 < window.size <= pending.starts
    if is_full or closes_at <= t.now or pending.batch_bytes >= batch_bytes_max:
        _close_window(t, x, program)
    elif closes_at != x.gate_due:
        _wait(t, x, Gate.WINDOW, closes_at)


def _close_window(t: Transition, x: Execution, program: Program) -> None:
    pending = x.pending_start
    assert pending is not None
    if pending.batch:
        _set_context(t, x, with_batch(x.context, pending.batch))
        t.count_bytes(x, -pending.batch_bytes)
        pending.batch, pending.batch_bytes = [], 0
    x.journal.append(operation_entry(t.now, "starts_combined", starts=pending.starts))
    _wait(t, x, Gate.KEY)
    if not x.business_key:
        t.state.business_keys.remove(x)
    _claim_key(t, x, program)


def with_batch(context: bytes | None, batch: list[bytes] | None = None) -> bytes:
    """Return the inputs with the field `batch`, which by default lists only these inputs."""
    fields = [field for field in fields_of(context or _NO_INPUTS) or () if field[0] != _BATCH]
    return object_of([*fields, (_BATCH, array_of(batch or [context or _NO_INPUTS]))])


def uncombined_inputs(program: Program, context: bytes | None) -> bytes | None:
    """Return the inputs of a test run or a fork. A `batch` policy gives it a batch of one, unless it brings its own."""
    if program.plan.window is None or not program.plan.window.size:
        return context
    return context if _BATCH in dict(fields_of(context or _NO_INPUTS) or ()) else with_batch(context)


def _set_context(t: Transition, x: Execution, context: bytes | None) -> None:
    t.count_bytes(x, len(context or b"") - len(x.context or b""))
    t.retain_payloads(x, context or b"")
    x.context = context


def _claim_key(t: Transition, x: Execution, program: Program) -> None:
    """Apply the conflict rule to an execution at `Gate.KEY`. Its recording starts here, as its inputs are now final."""
    assert x.pending_start is not None
    t.recorder.begin_recording(x)
    rule = x.pending_start.on_conflict
    claimants = t.state.business_keys.claimants(business_key_of(x)) if x.business_key else ()
    others = [each for each in claimants if each is not x]
    if not others:
        _take_key(t, x, program)
    elif rule == "replace":
        for other in reversed(others):
            _cancel(t, other, f"execution {x.id} has replaced it")
    elif rule == "use_existing":
        _cancel(t, x, f"execution {others[0].id} holds its business key, and is used instead")
    elif rule == "reject":
        text = (
            f"execution {others[0].id} holds the business key; retry this execution after that one has ended"
        )
        end_execution(t, x, program, "failed", StepError(KEY_IN_USE, text, None, retryable=False))


def _cancel(t: Transition, x: Execution, reason: str) -> None:
    if not x.status and not decided_status(x):
        t.touch(x)
        x.journal.append(JournalEntry(EntryKind.CANCELLING, t.now, text=reason))
        error = StepError("cancelled", f"cancelled: {reason}", None, retryable=False)
        end_execution(t, x, t.state.definitions[x.plan].program, "cancelled", error)


def hand_over_keys(t: Transition) -> None:
    """Give each key that was freed in this batch to the execution that has waited longest."""
    freed, t.freed_keys = t.freed_keys, ()
    for key in freed:
        claimants = t.state.business_keys.claimants(key)
        if claimants and (x := claimants[0]).gate == Gate.KEY:
            parent = t.state.executions.get(x.parent.id) if x.parent is not None else None
            if parent is not None and _will_reopen_child(parent):
                continue
            t.touch(x)
            _take_key(t, x, t.state.definitions[x.plan].program)


def _take_key(t: Transition, x: Execution, program: Program) -> None:
    assert x.pending_start is not None
    if x.pending_start.start_at > t.now:
        _wait(t, x, Gate.DELAY, x.pending_start.start_at)
        return
    leave_gate(t, x)
    is_admitted, x.pending_start = x.pending_start.passes_budgets, None
    if x.starter is None:  # Otherwise the timeout starts on admission.
        start_timeout(t, x)
    begin(t, x, program, is_admitted=is_admitted)


def gate_time_reached(t: Transition, x: Execution, program: Program) -> None:
    """Continue an execution whose window has closed, or whose start time has come."""
    if x.gate_due > t.now:
        return
    if x.gate == Gate.WINDOW:
        _close_window(t, x, program)
    elif x.gate == Gate.DELAY:
        _take_key(t, x, program)


def _wait(t: Transition, x: Execution, gate: Gate, until: float = 0.0) -> None:
    leave_gate(t, x)
    x.gate, x.gate_due = gate, until
    t.state.add_waiting_run(x)
    x.parked += 1
    update_stopwatch(x, t.now)
    if until:
        t.fx.timers.append(TimerSet(TimerKey(x.id, GATE_TIMER, (), 0), until))
