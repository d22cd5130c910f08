"""Settles limits at the end of a batch: assigns `concurrency` slots to waiters, and fails steps that cannot wait."""

from __future__ import annotations

from typing import NamedTuple

from node.coordinator.run.lifecycle.activation import enqueue_attempt
from node.coordinator.run.lifecycle.admission import admit_with_slot, slots_in_use
from node.coordinator.run.lifecycle.attempts import unpark
from node.coordinator.run.lifecycle.business_keys import hand_over_keys
from node.coordinator.run.lifecycle.step_rates import reserve_rate
from node.coordinator.run.lifecycle.termination import end_execution
from node.coordinator.run.recordings.recorded_events import LimitRejected, SlotAcquired
from node.coordinator.run.retries.failures import fail_attempt
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Attempt, Execution, Gate, Scope, Stage
from node.coordinator.state.executions.journal import EntryKind, JournalEntry
from node.coordinator.state.executions.program import Program, SlotRule
from node.coordinator.state.executions.scopes import decided_status, scope_at
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.flow_control.slots import (
    TURN,
    Holder,
    SlotKey,
    Waiter,
    owners_in,
    rule_at,
    workflow_name,
)
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.state import State, index_slots
from node.language.messages import StepError


def settle_slots(t: Transition) -> None:
    """Update the slot index at the end of a batch, and admit the waiters of each key that has changed."""
    state = t.state
    while t.slots_of or t.without_rate or t.keys_to_settle or t.freed_keys:
        while t.freed_keys:
            hand_over_keys(t)
        refused, t.without_rate = t.without_rate, []
        for each in refused:
            _fail_without_rate(t, *each)
        touched, t.slots_of = t.slots_of, {}
        changed, t.keys_to_settle = set(t.keys_to_settle), ()
        for x, program, locations in touched.values():
            changed |= index_slots(state.slots, x, program, locations)
            changed.update(state.slots.waited_for(x.id))
        for key in sorted(changed):
            admit_waiters(t, key)


def _fail_without_rate(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, why: str
) -> None:
    """Fail a step whose rate limiter is full."""
    waits = scope.attempts.get(attempt.segment) is attempt and attempt.stage == Stage.RATE and not attempt.due
    if x.status or not waits:
        return  # an earlier failure has ended it
    reject_at_limit(t, x, program, scope, attempt, why)


def reject_at_limit(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, why: str
) -> None:
    """Fail an attempt that waits for a slot or a rate limit with `limit_exceeded`."""
    t.touch(x, LimitRejected(t.now, None, attempt.segment, scope.path, why))
    unpark(t, x, scope, attempt, fired=True)
    error = StepError("limit_exceeded", why, program.last_steps[attempt.segment])
    fail_attempt(t, x, program, scope, attempt, error, None)


class _Candidate(NamedTuple):
    """A waiter that can be admitted. `attempt` is None if a whole execution waits before its first step."""

    x: Execution
    program: Program
    scope: Scope
    attempt: Attempt | None
    rule: SlotRule | TriggerOrigin


def _candidate(state: State, waiter: Waiter) -> _Candidate | None:
    """Look up a waiter. Return None if it has stopped waiting in this batch, or lets others pass while it is paused."""
    _, _, _, segment, path, id = waiter
    x = state.executions.get(id)
    if x is None or x.paused is not None or x.is_migrating:
        return None
    program = state.definitions[x.plan].program
    rule = rule_at(x, program, segment)
    assert rule is not None, "it waits"
    if segment < 0:
        waits = x.gate == (Gate.TURN if segment == TURN else Gate.SLOT)
        return _Candidate(x, program, x, None, rule) if waits else None
    scope = scope_at(x, program, segment, path)
    attempt = scope.attempts.get(segment) if scope is not None else None
    if scope is None or attempt is None or attempt.stage != Stage.SLOT:
        return None
    return _Candidate(x, program, scope, attempt, rule)


def _admit(t: Transition, candidate: _Candidate) -> None:
    x, program, scope, attempt, _ = candidate
    if attempt is None:
        t.touch(x)
        admit_with_slot(t, x, program)
    else:
        give_slot(t, x, program, scope, attempt)


def admit_waiters(t: Transition, key: SlotKey) -> None:
    """Assign the free slots of a key to its waiters. The next pass of `settle_slots` adds them to the index."""
    state = t.state
    if not level_19.applies(state):
        _lend(t, key)
    free = -slots_in_use(state, key)
    ending: int | None = None
    for waiter in state.slots.waiters_of(key):
        candidate = _candidate(state, waiter)
        if candidate is None:
            continue
        x, program, scope, attempt, rule = candidate
        if free + rule.most > 0:
            free -= 1
            _admit(t, candidate)
        elif rule.on_full == "reject" and attempt is not None:
            text = f"{rule.most} steps with the key {key[1]!r} are under way (limit concurrency.max)"
            reject_at_limit(t, x, program, scope, attempt, text)
        elif rule.on_full == "cancel_oldest":
            if ending is None:
                ending = _slots_ending(state, key)
            if free + rule.most + ending > 0:
                ending -= 1  # that slot will be free
            elif not _cancel_oldest(t, key, x, rule):
                return
        else:
            return  # later waiters must not pass this one


def _lend(t: Transition, key: SlotKey) -> None:
    """Lend each slot that is not lent yet to the first descendant that its holder waits for.

    A borrower may have a lower `max` than its lender. That `max` is compared with the slots in use, except those of
    holders that also wait to lend theirs: counting them would block all of them forever.
    """
    forest = t.state.slots.forest(key)
    busy = forest.in_use - len(forest.lenders)
    for lender in sorted(forest.lenders, key=lambda owner: forest.waiting_below[owner][0]):
        for waiter in forest.waiting_below[lender]:
            candidate = _candidate(t.state, waiter)
            if candidate is None or not _is_awaited(t.state, candidate.x, lender[0]):
                continue
            if busy < candidate.rule.most:
                busy += 1
                _admit(t, candidate)
            break


def _is_awaited(state: State, x: Execution, ancestor_id: str) -> bool:
    """Return whether the ancestor waits for this execution, directly or through the executions between them."""
    while x.id != ancestor_id:
        link = x.parent
        parent = state.executions.get(link.id) if link is not None else None
        if link is None or parent is None:
            return False
        scope = scope_at(parent, state.definitions[parent.plan].program, link.segment, link.path)
        attempt = scope.attempts.get(link.segment) if scope is not None else None
        is_step_waiting = attempt is not None and attempt.stage == Stage.CHILD and attempt.name == x.id
        if not is_step_waiting and not (parent.saga is not None and parent.saga.awaits(x.id)):
            return False
        x = parent
    return True


def give_slot(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """Give a slot to an attempt that waits for one."""
    t.touch(x, SlotAcquired(t.now, None, attempt.segment, scope.path))
    unpark(t, x, scope, attempt, fired=True)
    attempt.since = t.now
    if reserve_rate(t, x, program, scope, attempt):
        enqueue_attempt(t, x, program, scope, attempt)


def _slots_ending(state: State, key: SlotKey) -> int:
    """Return the number of slots that will be free once the executions that are ending have ended."""
    holders = state.slots.holders_of(key)
    if level_19.applies(state):
        found = [state.executions.get(holder[3]) for holder in holders]
        return sum(x is not None and x.ending != "" for x in found)
    live = [holder for holder in holders if holder[3] in state.executions]
    staying = [
        state.slots.lineage(holder) for holder in live if not decided_status(state.executions[holder[3]])
    ]
    above = {owner for lineage in staying for owner in lineage[1:]}
    return state.slots.held(key) - sum(lineage[0] not in above for lineage in staying)


def _is_in_scope(x: Execution, by: Execution, rule: SlotRule | TriggerOrigin) -> bool:
    """Return whether `x` has the workflow or the trigger of `by`, or the rule covers the whole tenant."""
    if isinstance(rule, SlotRule) and rule.scope == "tenant":
        return True
    is_same_workflow = workflow_name(x.workflow_id, x.plan) == workflow_name(by.workflow_id, by.plan)
    return is_same_workflow or _has_same_trigger(x, by)


def _has_same_trigger(x: Execution, other: Execution) -> bool:
    if x.starter is None or other.starter is None:
        return False
    return (x.starter.table, x.starter.name) == (other.starter.table, other.starter.name)


def _may_cancel(state: State, key: SlotKey, holder: Holder, x: Execution, by: Execution) -> bool:
    """Return whether `cancel_oldest` may cancel `x`. It must not be an ancestor of `by`, and must free a slot."""
    if any(ancestor.id == x.id for ancestor in by.ancestors or ()):
        return False
    if x.starter is not None and x.starter.is_backlog and _has_same_trigger(x, by):
        return False  # the two overlap only because their trigger was paused
    forest = state.slots.forest(key)
    if not forest.holding.isdisjoint(owners_in(x.ancestors)):
        return False  # its slot would return to the lender
    owner = state.slots.lineage(holder)[0]
    if forest.is_leaf(owner):
        return True
    lineages = [state.slots.lineage(each) for each in state.slots.holders_of(key)]
    borrowers = [state.executions.get(lineage[0][0]) for lineage in lineages if owner in lineage]
    return all(
        each is None or decided_status(each) or _is_cancelled_with(state, each, x) for each in borrowers
    )


def _is_cancelled_with(state: State, x: Execution, ancestor: Execution) -> bool:
    if not _is_awaited(state, x, ancestor.id):
        return False
    while x is not ancestor and x.parent is not None and x.parent.on_cancel == "cancel":
        x = state.executions[x.parent.id]
    return x is ancestor


def _cancel_oldest(t: Transition, key: SlotKey, by: Execution, rule: SlotRule | TriggerOrigin) -> bool:
    """Cancel the oldest holder that is not ending. Return False if `by` has to queue behind holders that it may not
    cancel."""
    state, must_queue = t.state, False
    for holder in state.slots.holders_of(key):
        x = state.executions.get(holder[3])
        if x is None or decided_status(x) or x is by:
            continue
        if not level_19.applies(state) and not (
            _is_in_scope(x, by, rule) and _may_cancel(state, key, holder, x, by)
        ):
            must_queue = True
            continue
        t.touch(x)
        text = f"cancelled: execution {by.id} has taken its slot of the key {key[1]!r} (cancel_oldest)"
        x.journal.append(JournalEntry(EntryKind.CANCELLING, t.now, text=text.removeprefix("cancelled: ")))
        error = StepError("cancelled", text, None, retryable=False)
        end_execution(t, x, state.definitions[x.plan].program, "cancelled", error)
        return True
    return not must_queue
