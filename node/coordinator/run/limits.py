"""Limits by key: who gets a slot of `concurrency` next, and when `rate` lets a step go."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.coordinator.run.moves import About, LetIn, TurnedAway
from node.coordinator.state.journal import Entry, Kind
from node.coordinator.state.keyed import KeyedFull
from node.coordinator.state.program import Program, RateRule, SlotRule
from node.coordinator.state.slots import TURN, SlotKey, rule_at, slot_key
from node.coordinator.state.state import Attempt, Execution, Gate, Scope, Stage, index_slots, scope_at
from workflow.messages import StepError

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition


def look_at_slots(t: Transition, x: Execution) -> None:
    """At the end of the batch; whoever calls `touch` may open, end or hold up a step that needs a slot."""
    program = t.state.definitions[x.plan].program
    if program.has_slots or x.starter is not None:
        found = t.slots_of.get(x.id)
        if found is None or found[0] is not x:  # another one had its id: it has ended, and was revived
            t.slots_of[x.id] = (x, program, found[2] if found is not None else [])


def look_at_slot(t: Transition, x: Execution, scope: Scope, segment: int) -> None:
    """Call where a step begins or ceases to hold a slot, or to wait for one."""
    if x.id in t.slots_of:
        t.slots_of[x.id][2].append((segment, scope.path))


def take_rate(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> bool:
    """Reserve the next moment of the step's rate. False: it is parked until then, or fails at the end of the batch.

    Not at once: whoever opens steps would go on with an execution, or a loop, that has ended under its hands.
    """
    rule = program.rates[attempt.segment]
    if rule is None or attempt.resume is not None:
        return True  # a wait that is over goes on with what it had begun
    moment = t.outside(About.RATE, _reserve, x, scope, attempt, rule)
    if moment is None:
        return True
    if isinstance(moment, str):
        t.without_rate.append((x, program, scope, attempt, moment))
    attempt.due = 0.0 if isinstance(moment, str) else moment
    t.park(x, scope, attempt, Stage.RATE)
    return False


def _reserve(
    t: Transition, x: Execution, scope: Scope, attempt: Attempt, rule: RateRule
) -> float | str | None:
    try:
        slot = t.state.keyed.reserve(
            _rate_key(x, rule), rule.burst, rule.window_s, t.now, t.state.limits.keyed
        )
    except KeyedFull as error:
        return str(error)
    return slot if slot > t.now else None


def give_back_rate(t: Transition, x: Execution, attempt: Attempt) -> None:
    """Its step has not begun after all. For an `ask` of `outside`."""
    rule = t.state.definitions[x.plan].program.rates[attempt.segment]
    if rule is not None and attempt.resume is None:
        t.state.keyed.give_back(_rate_key(x, rule), attempt.since, rule.window_s, t.now)


def _rate_key(x: Execution, rule: RateRule) -> tuple[str, str]:
    return x.tenant, f"policy:{slot_key(x, SlotRule(rule.key, rule.name, 0, ''))[1]}"


def settle_slots(t: Transition) -> None:
    """The end of a batch: index what has changed, and let in who waits, for each key in its order."""
    state = t.state
    while t.slots_of or t.without_rate:
        refused, t.without_rate = t.without_rate, []
        for each in refused:
            _fail_without_rate(t, *each)
        touched, t.slots_of = t.slots_of, {}
        changed: set[SlotKey] = set()
        for x, program, spots in touched.values():
            changed |= index_slots(state.slots, x, program, spots)
            changed.update(state.slots.waited_for(x.id))
        for key in sorted(changed):
            let_in(t, key)


def _fail_without_rate(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, why: str
) -> None:
    """Its rate has too many who wait already."""
    waits = scope.attempts.get(attempt.segment) is attempt and attempt.stage == Stage.RATE and not attempt.due
    if x.status or not waits:
        return  # ended by what has failed before it
    turn_away(t, x, program, scope, attempt, why)


def turn_away(
    t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt, why: str
) -> None:
    """The attempt waits for a slot, or for its rate, and fails instead."""
    t.touch(x, TurnedAway(t.now, None, attempt.segment, scope.path, why))
    t.unpark(x, scope, attempt, fired=True)
    error = StepError("limit_exceeded", why, program.last_steps[attempt.segment])
    t.fail_attempt(x, program, scope, attempt, error, None)


def let_in(t: Transition, key: SlotKey) -> None:
    """Give free slots to who waits. Those that are let in are seen by the next look at what was touched."""
    state = t.state
    free = -state.slots.held(key)
    ending: int | None = None
    for _, _, _, segment, path, id in state.slots.in_line(key):
        x = state.executions.get(id)
        if x is None:
            continue  # ended by what was let in, or refused, before it
        program = state.definitions[x.plan].program
        is_whole = segment < 0  # it waits before its first step (gate.py)
        rule = rule_at(x, program, segment)
        assert rule is not None, "it waits"
        scope = x if is_whole else scope_at(x, program, segment, path)
        attempt = scope.attempts.get(segment) if scope is not None else None
        if is_whole:
            waits = x.gate == (Gate.TURN if segment == TURN else Gate.SLOT)
        else:
            waits = attempt is not None and attempt.stage == Stage.SLOT
        if scope is None or not waits or x.paused is not None or x.is_migrating:
            continue  # ended by what was let in before it; or it lets others pass until it goes on
        if free + rule.most > 0:
            free -= 1
            if attempt is None:
                t.touch(x)
                t.enter(x, program)
            else:
                give_slot(t, x, program, scope, attempt)
        elif rule.on_full == "reject" and attempt is not None:
            text = f"{rule.most} steps with the key {key[1]!r} are under way (limit concurrency.max)"
            turn_away(t, x, program, scope, attempt, text)
        elif rule.on_full == "cancel_oldest":
            if ending is None:
                ending = _slots_ending(t, key)
            if free + rule.most + ending > 0:
                ending -= 1  # that slot will be free
                continue
            _cancel_oldest(t, key, x)
        else:
            return  # who waits behind it may not pass


def give_slot(t: Transition, x: Execution, program: Program, scope: Scope, attempt: Attempt) -> None:
    """To an attempt that waits for one."""
    t.touch(x, LetIn(t.now, None, attempt.segment, scope.path))
    t.unpark(x, scope, attempt, fired=True)
    attempt.since = t.now
    if t.take_rate(x, program, scope, attempt):
        t.may_run(x, program, scope, attempt)


def _slots_ending(t: Transition, key: SlotKey) -> int:
    """Slots of executions that are ending: they will be free."""
    found = [t.state.executions.get(holder[3]) for holder in t.state.slots.oldest(key)]
    return sum(x is not None and x.ending != "" for x in found)


def _cancel_oldest(t: Transition, key: SlotKey, by: Execution) -> None:
    """End the oldest execution that holds a slot and is not ending."""
    state = t.state
    for holder in state.slots.oldest(key):
        x = state.executions.get(holder[3])
        if x is None or x.ending or x is by:
            continue
        t.touch(x)
        text = f"cancelled: execution {by.id} has taken its slot of the key {key[1]!r} (cancel_oldest)"
        x.journal.append(Entry(Kind.CANCELLING, t.now, text=text.removeprefix("cancelled: ")))
        error = StepError("cancelled", text, None, retryable=False)
        t.end(x, state.definitions[x.plan].program, "cancelled", error)
        return
