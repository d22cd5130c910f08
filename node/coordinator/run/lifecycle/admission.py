"""Admission control: the conditions that an execution must pass before its first step, in this order.

- Trigger: An execution that a trigger started (triggers.py) needs one of the trigger's slots, and then waits for the
  trigger's dependencies.
- Budgets: An execution that waits for a budget has no workflow slot or rate reservation, and its timeout has not
  started. Children skip this, so that running work can finish.
- Workflow: The `concurrency` and `rate` limits of the whole workflow apply last. The execution holds its slot until it
  ends. limits.py assigns these slots in the same way as those of steps.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from node.coordinator.run.lifecycle.activation import open_segment
from node.coordinator.run.lifecycle.resolution import reopen
from node.coordinator.run.lifecycle.termination import end_execution, finish, leave_gate
from node.coordinator.run.lifecycle.timeouts import start_timeout
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.releases import canary_counts
from node.coordinator.run.transition import Transition
from node.coordinator.state.cost.budgets import BudgetQueueKey, budget_id, raise_budget_command
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.active_time import update_stopwatch
from node.coordinator.state.executions.journal import operation_entry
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
from node.coordinator.state.state import PHASE_MASK, Execution, Gate, SegmentPhase, State, budget_queue_key
from node.coordinator.state.timers import GATE_TIMER, TimerKey, TimerSet
from node.feature_levels import EARLY_SLOT_RELEASE_LEVEL, LEVEL_0_23
from node.language.messages import StepError
from node.values.policy_keys import compute_keys_or_shared

BUDGET_RETRY_S_MAX: Final = 3600.0
"""The longest retry delay suggested after a budget refusal. A budget may be raised long before its period ends."""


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
    slots, can_borrow = t.state.slots, t.state.level >= LEVEL_0_23
    ended, arriving = 0, []
    for x, program, _ in t.slots_of.values():
        if x.status:
            if can_borrow:  # a borrowed slot returns to its lender, which only the index can tell
                t.keys_to_settle += tuple(slots.forget(x.id))
            elif t.state.level >= EARLY_SLOT_RELEASE_LEVEL:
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


def refusal_by_budget(t: Transition, tenant: str, workflow_id: str, priority: int) -> CommandRefused | None:
    """Return the refusal of a new execution by a used-up budget, or None.

    The message names no amount, because the caller may not be allowed to see costs.
    """
    if not t.state.budgets:
        return None
    for key, budget in t.state.budgets.blocking(BudgetQueueKey(tenant, workflow_id, priority), t.now):
        if budget.terms.then == "refuse":
            text = (
                f"the budget {budget_id(key)} is used up for this {key[2]} (UTC), and refuses new executions (limit "
                f"budget); an admin of the cluster can raise it: {raise_budget_command(key)}"
            )
            return CommandRefused("overloaded", text, "budget", min(budget.until - t.now, BUDGET_RETRY_S_MAX))
    return None


def begin(t: Transition, x: Execution, program: Program, *, passes_budgets: bool = False) -> None:
    """Start an accepted execution's first steps, or make it wait for admission."""
    if x.unresolved == 0:
        finish(t, x, "completed")
    elif x.starter is not None:
        x.gate = Gate.TURN
        x.parked += 1
        update_stopwatch(x, t.now)
    elif passes_budgets or x.parent is not None or not _wait_for_budget(t, x):
        _apply_workflow_limits(t, x, program)


def begin_fork(t: Transition, x: Execution, program: Program) -> None:
    """Start a fork, which waits for budgets and for the limits of its workflow."""
    if _wait_for_budget(t, x):
        x.unresolved = sum([phase & PHASE_MASK == SegmentPhase.UNRESOLVED for phase in x.phases])
    else:
        begin_again(t, x, program)


def begin_again(t: Transition, x: Execution, program: Program) -> None:
    """Continue a retried or forked execution as soon as the limits of its trigger and workflow allow it."""
    if t.state.level >= LEVEL_0_23:
        settled = (SegmentPhase.DONE, SegmentPhase.SKIPPED)
        x.phases = bytearray([each if each & PHASE_MASK in settled else 0 for each in x.phases])
        x.unresolved = x.phases.count(SegmentPhase.UNRESOLVED)
    if t.state.level < LEVEL_0_23 or not x.unresolved:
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


def _wait_for_budget(t: Transition, x: Execution) -> bool:
    """Queue the execution if a budget blocks it or earlier executions are still queued. Return whether it waits."""
    budgets = t.state.budgets
    if not budgets and not budgets.waiting:
        return False
    queue_key = budget_queue_key(x)
    blocking = budgets.blocking(queue_key, t.now)
    if not blocking and queue_key not in budgets.waiting:
        return False
    x.gate = Gate.BUDGET
    x.parked += 1
    update_stopwatch(x, t.now)
    budgets.add_waiting(queue_key, x.id, x.number)
    canary_counts.exclude_from_release(t, x)  # its duration would say nothing about its version
    if x.deadline:
        t.fx.timers_cleared.append(TimerSet(TimerKey(x.id, -1, (), 0), x.deadline))
        x.deadline = 0.0
    if blocking:
        x.journal.append(operation_entry(t.now, "execution_held_by_budget", budget=budget_id(blocking[0][0])))
    return True


def may_leave_budget(state: State, x: Execution, now: float) -> bool:
    """Return whether an execution that waits for a budget can be released.

    It keeps waiting while its workflow's rate limiter is full, because it would fail there.
    """
    if x.gate != Gate.BUDGET or state.budgets.blocking(budget_queue_key(x), now):
        return False
    program = state.definitions[x.plan].program
    if program.workflow_rate is None or _skips_workflow_limits(state, x):
        return True
    key = execution_limit_key(program.workflow_rate, program, x.tenant, x.workflow_id, x.keys)
    return not state.keyed.is_temporarily_full((x.tenant, f"policy:{key[1]}"), now, state.limits.keyed)


def leave_budget(t: Transition, x: Execution, program: Program) -> None:
    """Release an execution from its wait for a budget, as if it had just been accepted."""
    leave_gate(t, x)
    start_timeout(t, x)
    if _skips_workflow_limits(t.state, x):
        reopen(t, x, program, x)
    else:
        _apply_workflow_limits(t, x, program)


def _skips_workflow_limits(state: State, x: Execution) -> bool:
    """Below feature level 20, a fork from a step ignores the limits of its workflow."""
    return state.level < LEVEL_0_23 and x.origin is not None and x.brought is None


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
    if x.started_at:  # It is being retried, and has already waited for its dependencies and budgets.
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
    if not _wait_for_budget(t, x):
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
    return state.slots.held(key) if state.level >= LEVEL_0_23 else len(state.slots.holders_of(key))


def open_roots(t: Transition, x: Execution, program: Program) -> None:
    """Open the root scope of an execution that may begin."""
    if x.brought is not None or ((x.generation or x.origin) and t.state.level >= LEVEL_0_23):
        reopen(t, x, program, x)
        return
    for segment in program.roots[0]:
        open_segment(t, x, program, x, segment)
