"""Explains which executions hold the slots of a concurrency limit, and what those executions are waiting for."""

from __future__ import annotations

from typing import Final

from node.coordinator.leader.reads.wait_explainer import WaitExplainer
from node.coordinator.run.approvals.decisions import APPROVAL
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.state.executions.execution import Attempt, Execution, Gate, Stage
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.saga import PERSON
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.flow_control.slots import TURN
from node.coordinator.state.state import State

_HOLDERS_NAMED: Final = 3
_HOLDERS_CHECKED: Final = 100
_CHILD_DEPTH_MAX: Final = 5
_STALLS: Final = {
    Stage.SIGNAL: "is waiting for a signal",
    Stage.DEAD: "has a dead letter",
}


def stall_of(state: State, x: Execution, depth: int = 0) -> str:
    """Return the outside action that an execution waits for, as a predicate, or "" if it needs none."""
    if x.paused is not None:
        return "is paused"
    if stall := _stall_by_feature(state, x, None):
        return stall
    if x.saga is not None and x.saga.waits_for:
        child = state.executions.get(x.saga.waits_for)
        if x.saga.waits_for == PERSON or (
            child and depth < _CHILD_DEPTH_MAX and stall_of(state, child, depth + 1)
        ):
            return "has a blocked cleanup"
    program = state.definitions[x.plan].program
    for scope in scopes_of(x):
        for attempt in scope.attempts.values():
            step = program.segments[attempt.segment].steps[0]
            stall = _STALLS.get(Stage(attempt.stage)) or _stall_by_feature(state, x, attempt)
            if attempt.stage == Stage.SIGNAL and program.plan.step_types[step] == APPROVAL:
                stall = "is waiting for an approval"
            elif attempt.stage == Stage.CHILD and depth < _CHILD_DEPTH_MAX:
                child = state.executions.get(attempt.name or "")
                if child is not None and stall_of(state, child, depth + 1):
                    stall = "is waiting for a blocked child execution"
            if stall:
                return f"{stall} at step {program.plan.step_ids[step]}"
    return ""


def _stall_by_feature(state: State, x: Execution, attempt: Attempt | None) -> str:
    for explainer in state.extensions[WaitExplainer]:
        if stall := explainer.stall_of(x, attempt):
            return stall
    return ""


def is_stalled(state: State, tenant: str, key: str) -> bool:
    """Return whether the holders of a concurrency key all wait for an outside action. Only the newest are checked."""
    holders = state.slots.holders_of((tenant, key))[-_HOLDERS_CHECKED:]
    return bool(holders) and all(stall_of(state, state.executions[holder[3]]) for holder in holders)


def holders_text(state: State, x: Execution, key: str) -> str:
    """Return a clause for each of the oldest holders of a key.

    Holders from other workflows are omitted, because a caller who may read `x` may not be allowed to read them.
    """
    holders = [state.executions[each[3]] for each in state.slots.holders_of((x.tenant, key))[:_HOLDERS_NAMED]]
    return "".join(
        f"; execution {each.id} holds a slot" + (f" and {stall}" if (stall := stall_of(state, each)) else "")
        for each in holders
        if each.workflow_id == x.workflow_id and each is not x
    )


def limit_text(state: State, x: Execution, starter: TriggerOrigin) -> tuple[str, str]:
    """Return a description of the concurrency limit of an execution's trigger, and the way to raise it."""
    trigger = trigger_rows_of(state, starter).describe(x.tenant, starter.name)
    count = f"{starter.most} execution{'s' * (starter.most != 1)}"
    if starter.batch:
        return f"backfill {starter.batch} of {trigger.title} runs at most {count} at a time", ""
    return f"{trigger.title} runs at most {count} at a time", trigger.how_to_raise_limit


def explain_turn(state: State, x: Execution, program: Program, starter: TriggerOrigin) -> tuple[str, str]:
    """Return why an execution waits for a slot of its trigger, and what would change that."""
    limit, how_to_raise = limit_text(state, x, starter)
    place = state.slots.queue_position(x, program, TURN, ())
    ahead = f"; {place.ahead} more ahead in the queue" if place is not None and place.ahead else ""
    text = f"waiting for its turn: {limit}{holders_text(state, x, starter.key)}{ahead}"
    return text, ", or ".join(filter(None, ("wait for an execution that holds a slot to end", how_to_raise)))


def held_up_text(state: State, x: Execution) -> str:
    """Return a clause about the later executions of the same trigger that wait for this one, or ""."""
    if x.starter is None or x.gate == Gate.TURN:
        return ""
    waiting = len(state.slots.waiters_of((x.tenant, x.starter.key)))
    if not waiting:
        return ""
    limit, _ = limit_text(state, x, x.starter)
    return f"; it blocks {waiting} later execution{'s' * (waiting != 1)}, because {limit}"
