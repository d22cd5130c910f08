"""Admission control: the conditions that an execution must pass before its first step, in this order.

- Trigger: An execution that a trigger started (triggers.py) needs one of the trigger's slots, and then waits for the
  trigger's dependencies.
- Extensions: An execution that a `StartAdmission` delays has no workflow slot or rate reservation, and its timeout has
  not started. Children skip this, so that running work can finish.
- Workflow: The `concurrency` and `rate` limits of the whole workflow apply last. The execution holds its slot until it
  ends. limits.py assigns these slots in the same way as those of steps.
"""

from __future__ import annotations

from msgspec.structs import replace

from node.coordinator.run.extension_points import StartAdmission, report_biased_outcome
from node.coordinator.run.lifecycle.activation import open_segment
from node.coordinator.run.lifecycle.resolution import reopen, scope_done
from node.coordinator.run.lifecycle.termination import end_execution, leave_gate
from node.coordinator.run.lifecycle.timeouts import start_timeout
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.transition import Transition
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.active_time import update_stopwatch
from node.coordinator.state.executions.execution import PHASE_MASK, Execution, Gate, SegmentPhase
from node.coordinator.state.executions.program import Program
from node.coordinator.state.flow_control.keyed_state import KeyedLimitExceeded
from node.coordinator.state.flow_control.slots import (
    TURN,
    WHOLE,
    Ancestor,
    SlotKey,
    execution_limit_key,
    owners_in,
    workflow_slot_key,
)
from node.coordinator.state.old_levels import level_1, level_19
from node.coordinator.state.state import State
from node.coordinator.state.timers import GATE_TIMER, TimerKey, TimerSet
from node.language.messages import StepError
from node.values.policy_keys import compute_keys_or_shared


def why_full(
    t: Transition,
    program: Program,
    tenant: str,
    workflow_id: str,
    id: str,
    context: bytes | None,
    keys: list[str] | None,
    ancestors: tuple[Ancestor, ...] | None = None,
) -> str:
    """Return why a concurrency limit with `on_full: reject` refuses a new execution now, or "" if it does not."""
    rule = program.workflow_concurrency
    if rule is None or rule.on_full != "reject":
        return ""
    if keys is None and program.keys:
        keys = compute_keys_or_shared(program.keys, context, tenant, id, level=t.state.level)
    key = execution_limit_key(rule, program, tenant, workflow_id, keys)
    if unavailable_slots(t, key, WHOLE, ancestors)[0] < rule.most:
        return ""
    return f"{rule.most} executions with the key {key[1]!r} are under way (limit concurrency.max of the workflow)"


def unavailable_slots(
    t: Transition, key: SlotKey, segment: int, ancestors: tuple[Ancestor, ...] | None = None
) -> tuple[int, str]:
    """Return how many slots of this key are unavailable to a new execution with these ancestors, and the oldest holder.

    The count includes executions that ask for a slot in this batch. Its cost depends only on the size of the batch.
    """
    slots, can_borrow = t.state.slots, not level_19.applies(t.state)
    ended, arriving = 0, []
    for x, program, _ in t.slots_of.values():
        if x.status:
            if can_borrow:  # a borrowed slot returns to its lender, which only the index can tell
                t.keys_to_settle += tuple(slots.forget(x.id))
            elif not level_1.applies(t.state):
                ended += slots.held_by(x, key)
        elif segment == TURN:
            if x.gate == Gate.TURN and x.starter is not None and (x.tenant, x.starter.key) == key:
                arriving.append(x)
        elif x.gate == Gate.SLOT and workflow_slot_key(x, program) == key:
            arriving.append(x)
    forest = slots.forest(key)
    lent = {forest.lender_among(owners_in(x.ancestors)) for x in arriving if x.ancestors} - {None}
    count = slots_in_use(t.state, key) - ended + len(arriving) - len(lent)
    lender = forest.lender_among(owners_in(ancestors))
    if lender is not None and lender not in lent:
        count -= len(forest.lenders) + (lender not in forest.lenders)  # as in `limits._lend`
    first = arriving[0].id if arriving else ""
    return count, next(
        (holder[3] for holder in slots.holders_of(key) if holder[3] in t.state.executions), first
    )


def begin(t: Transition, x: Execution, program: Program, *, is_admitted: bool = False) -> None:
    """Start an accepted execution's first steps, or make it wait. `is_admitted` skips the `StartAdmission`s."""
    if x.unresolved == 0:
        scope_done(t, x, program, x)
    elif x.starter is not None:
        x.gate = Gate.TURN
        t.state.add_waiting_run(x)
        x.parked += 1
        update_stopwatch(x, t.now)
    elif is_admitted or x.parent is not None or not is_delayed(t, x):
        _apply_workflow_limits(t, x, program)


def begin_fork(t: Transition, x: Execution, program: Program) -> None:
    """Start a fork, which waits for extensions and for the limits of its workflow."""
    if is_delayed(t, x):
        x.unresolved = sum([phase & PHASE_MASK == SegmentPhase.UNRESOLVED for phase in x.phases])
    else:
        begin_again(t, x, program)


def begin_again(t: Transition, x: Execution, program: Program) -> None:
    """Continue a retried or forked execution as soon as the limits of its trigger and workflow allow it."""
    if not level_19.applies(t.state):
        settled = (SegmentPhase.DONE, SegmentPhase.SKIPPED)
        x.phases = bytearray([each if each & PHASE_MASK in settled else 0 for each in x.phases])
        x.unresolved = x.phases.count(SegmentPhase.UNRESOLVED)
    if level_19.applies(t.state) or not x.unresolved:
        start_timeout(t, x)
        reopen(t, x, program, x)
    else:
        t.queue_again(x, program)


def queue_again(t: Transition, x: Execution, program: Program) -> None:
    """Let a retried or forked execution pass the limits of its trigger, and then those of its workflow."""
    if x.starter is not None:
        x.starter = replace(x.starter, on_full="queue")  # A retry must not cancel the trigger's current run.
        begin(t, x, program)
    else:
        start_timeout(t, x)
        _apply_workflow_limits(t, x, program)


def admission_refusal(t: Transition, tenant: str, workflow_id: str, priority: int) -> CommandRefused | None:
    """Return the first `StartAdmission.refusal` of a new execution, or None."""
    for admission in t.state.extensions[StartAdmission]:
        if (refusal := admission.refusal(t, tenant, workflow_id, priority)) is not None:
            return refusal
    return None


def is_delayed(t: Transition, x: Execution) -> bool:
    """Let each `StartAdmission` delay the execution, and return whether one does."""
    return any(not each.is_idle(t.state) and each.delay(t, x) for each in t.state.extensions[StartAdmission])


def wait_at_gate(t: Transition, x: Execution, gate: Gate) -> None:
    """Make an execution wait for a `StartAdmission`. Its timeout starts again when it passes."""
    x.gate = gate
    x.parked += 1
    update_stopwatch(x, t.now)
    report_biased_outcome(t, x)
    if x.deadline:
        t.fx.timers_cleared.append(TimerSet(TimerKey(x.id, -1, (), 0), x.deadline))
        x.deadline = 0.0


def can_pass_gate(state: State, x: Execution, now: float) -> bool:
    """Return False while the rate limiter of the execution's workflow is full, because it would fail there."""
    program = state.definitions[x.plan].program
    if program.workflow_rate is None or _skips_workflow_limits(state, x):
        return True
    key = execution_limit_key(program.workflow_rate, program, x.tenant, x.workflow_id, x.keys)
    return not state.keyed.is_temporarily_full((x.tenant, f"policy:{key[1]}"), now, state.limits.keyed)


def pass_gate(t: Transition, x: Execution, program: Program) -> None:
    """Release an execution from `wait_at_gate`, as if it had just been accepted."""
    leave_gate(t, x)
    start_timeout(t, x)
    if _skips_workflow_limits(t.state, x):
        reopen(t, x, program, x)
    else:
        _apply_workflow_limits(t, x, program)


def _skips_workflow_limits(state: State, x: Execution) -> bool:
    """Below feature level 20, a fork from a step ignores the limits of its workflow."""
    return level_19.applies(state) and x.origin is not None and x.inherited is None


def _apply_workflow_limits(t: Transition, x: Execution, program: Program) -> None:
    """Apply the workflow's concurrency and rate limits before the first step."""
    if program.workflow_concurrency is not None and workflow_slot_key(x, program) is not None:
        x.gate = Gate.SLOT  # admitted at the end of the batch if a slot is free
        x.parked += 1
    else:
        _reserve_workflow_rate(t, x, program)


def admit_with_slot(t: Transition, x: Execution, program: Program) -> None:
    """Move an execution that has received a slot on to the next admission check."""
    previous_gate, x.gate = x.gate, Gate.OPEN
    x.parked -= 1
    if previous_gate != Gate.TURN:
        _reserve_workflow_rate(t, x, program)
        return
    if x.started_at:  # It is being retried, and has already waited for its dependencies and extensions.
        start_timeout(t, x)
        _apply_workflow_limits(t, x, program)
        return
    x.gate = Gate.AFTER
    x.parked += 1
    check_dependencies(t, x, program)


def check_dependencies(t: Transition, x: Execution, program: Program) -> None:
    """Continue an execution if its trigger's dependencies are met. Call this whenever they may have changed."""
    trigger = x.starter
    if trigger is None or x.gate != Gate.AFTER:
        return
    if trigger_rows_of(t.state, trigger).waits_for(t.state, x, trigger):
        return
    x.gate = Gate.OPEN
    x.parked -= 1
    if not is_delayed(t, x):
        start_timeout(t, x)
        _apply_workflow_limits(t, x, program)


def _reserve_workflow_rate(t: Transition, x: Execution, program: Program) -> None:
    rule = program.workflow_rate
    if rule is not None:
        key = execution_limit_key(rule, program, x.tenant, x.workflow_id, x.keys)
        limits = t.state.limits.keyed
        try:
            slot = t.state.keyed.reserve(
                (x.tenant, f"policy:{key[1]}"), rule.burst, rule.window_s, t.now, limits
            )
        except KeyedLimitExceeded as error:
            end_execution(
                t, x, program, "failed", StepError("limit_exceeded", str(error), None, retryable=False)
            )
            return
        if slot > t.now:
            x.gate = Gate.RATE
            x.gate_due = slot
            x.parked += 1
            t.fx.timers.append(TimerSet(TimerKey(x.id, GATE_TIMER, (), 0), slot))
            return
    open_roots(t, x, program)


def admit_after_rate(t: Transition, x: Execution, program: Program) -> None:
    """Start a rate-limited execution if its reserved time has come."""
    if x.gate == Gate.RATE and x.gate_due <= t.now:
        x.gate = Gate.OPEN
        x.gate_due = 0.0
        x.parked -= 1
        open_roots(t, x, program)


def slots_in_use(state: State, key: SlotKey) -> int:
    """Return the number of slots in use. Below feature level 20 nothing is lent, and every holder counts."""
    return state.slots.held(key) if not level_19.applies(state) else len(state.slots.holders_of(key))


def open_roots(t: Transition, x: Execution, program: Program) -> None:
    """Open the root scope of an execution that may begin."""
    if x.inherited is not None or ((x.generation or x.origin) and not level_19.applies(t.state)):
        reopen(t, x, program, x)
        return
    for segment in program.roots[0]:
        open_segment(t, x, program, x, segment)
