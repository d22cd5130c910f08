"""`apply(state, batch)`, the only way in which the replicated state changes.

It is deterministic and uses only its arguments. Each command has one response, in order. A command that is no longer
valid, such as a fenced report or the cancellation of an ended execution, changes nothing. Any exception other than
`Refusal` is a bug: the state can then not be trusted, and the partition stops (replica.py).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from node.coordinator.run.audit import record_calls
from node.coordinator.run.calls.events import call_ended, cancel_function
from node.coordinator.run.commands.change_requests import revert_unused_claims
from node.coordinator.run.extension_points import TimerOwner
from node.coordinator.run.lifecycle.admission import queue_again
from node.coordinator.run.lifecycle.children import notify_parent
from node.coordinator.run.lifecycle.limits import settle_slots
from node.coordinator.run.lifecycle.loops import body_ended
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.sagas.child_cleanup import notify_cleanup
from node.coordinator.run.sagas.cleanup import advance_cleanup, conclude, handler_ended
from node.coordinator.run.sagas.races import decide_race
from node.coordinator.run.sagas.restarts import restart
from node.coordinator.run.tenant_fence import apply_fenced
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import Batch
from node.coordinator.state.effects import CommandRefused, Effects, ReadyAttempt, no_effects
from node.coordinator.state.executions.execution import (
    AttemptKey,
    Execution,
    LoopBody,
    ParentAttempt,
    Scope,
    Stage,
)
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.scopes import scopes_of
from node.coordinator.state.executions.sleep import timers_of
from node.coordinator.state.executions.trigger_origin import TriggerOrigin
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State, StoredDefinition
from node.coordinator.state.timers import TimerSet
from node.language.messages import StepError

DEDUPE_EXPIRED_PER_BATCH_MAX: Final = 256
"""The maximum expired idempotency keys that one batch removes. It is more than one batch can add."""


class BatchTransition(Transition):
    """The transition that applies a batch of the log. It connects the lower rules to the upper ones."""

    __slots__ = ()

    def body_ended(
        self, x: Execution, program: Program, scope: LoopBody, result: bytes, error: StepError | None
    ) -> None:
        if scope.body in program.handlers:
            handler_ended(self, x, program, scope, error)
        elif scope.body == program.call_body:
            call_ended(self, x, program, scope, result, error)
        else:
            body_ended(self, x, program, scope, result, error)

    def cancel_function(self, x: Execution, program: Program, error: StepError | None) -> bool:
        return cancel_function(self, x, program, error)

    def decide_race(self, x: Execution, program: Program, scope: Scope, race: int, winner: int) -> None:
        decide_race(self, x, program, scope, race, winner)

    def conclude(self, x: Execution, program: Program, outcome: str, error: StepError | None) -> None:
        conclude(self, x, program, outcome, error)

    def advance_cleanup(self, x: Execution, program: Program) -> None:
        advance_cleanup(self, x, program)

    def restart(self, x: Execution, program: Program) -> None:
        restart(self, x, program)

    def notify_parent(self, x: Execution, parent: ParentAttempt, definition: StoredDefinition) -> None:
        if not notify_cleanup(self, x, definition):
            notify_parent(self, x, parent, definition)

    def notify_trigger(self, x: Execution, trigger: TriggerOrigin) -> None:
        trigger_rows_of(self.state, trigger).ended(self, x, trigger)

    def queue_again(self, x: Execution, program: Program) -> None:
        queue_again(self, x, program)

    def settle_slots(self) -> None:
        settle_slots(self)


TransitionFactory = Callable[[State, Effects, float, float], BatchTransition]
"""Creates a `Transition` from (state, effects, now, chance).

Outside a cluster, a subclass can replace lookups in the tables that executions share.
"""


def apply(
    state: State, batch: Batch[Any], rule: TransitionFactory = BatchTransition, fx: Effects | None = None
) -> Effects:
    """Apply one batch and return its effects. After an exception, a given `fx` has the responses so far."""
    if batch.now > state.now:
        state.now = batch.now  # cluster time never goes back
    if fx is None:
        fx = no_effects()
    transition = rule(state, fx, state.now, batch.chance)
    state.dedupe.expire(state.now - state.limits.dedupe_keep_s, DEDUPE_EXPIRED_PER_BATCH_MAX)
    state.keyed.expire(state.now)
    responses = fx.answers
    callers = dict(batch.callers)
    commands, fenced = enumerate(batch.commands), state.tenant_homes.fenced
    for position, command in commands:
        transition.caller = callers.get(position) if callers else None  # most commands are internal
        try:
            responses.append(apply_fenced(transition, command) if fenced else command.apply(transition))
        except Refusal as refused:
            responses.append(CommandRefused(refused.code, refused.message, limit=refused.limit))
            if refused.bars_next and next(commands, None) is not None:
                responses.append(responses[-1])
        if transition.recorder.images:
            transition.recorder.take_images()
    if transition.carried:
        revert_unused_claims(transition)
    if transition.slots_of or transition.without_rate or transition.keys_to_settle or transition.freed_keys:
        transition.settle_slots()
    if transition.recorder.images:
        transition.recorder.take_images()
    if state.deadletters.touched:
        fx.letters, state.deadletters.touched = tuple(state.deadletters.touched), []
    if state.workflows.touched:
        fx.workflows, state.workflows.touched = tuple(state.workflows.touched), {}
    if batch.callers:
        fx.audited = record_calls(state.audit, batch, responses, state.now)
    return fx


def outstanding(state: State) -> tuple[list[ReadyAttempt], list[TimerSet]]:
    """Return the work that a new leader takes over: all queued and active attempts, oldest first, and the timers.

    The timers of sleeping executions are not included. Of a tenant that is not served, only the attempts that may still
    run here are included, and of one that has just arrived, only those that do not run at its source.
    """
    ready: list[ReadyAttempt] = []
    timers = [timer for owner in state.extensions[TimerOwner] for timer in owner.timers(state)]
    for x in sorted(state.executions.awake.values(), key=lambda x: x.number):
        is_served = x.tenant not in state.tenant_homes.fenced
        if is_served:
            timers += timers_of(x)
        elif x.tenant not in state.handed.by_tenant:
            continue
        program = state.definitions[x.plan].program
        for scope in scopes_of(x):
            for attempt in scope.attempts.values():
                if attempt.stage in (Stage.QUEUED, Stage.ACTIVE):
                    ready.append(ReadyAttempt(x, scope, attempt, attempt.number, program))
    if state.handed:
        ready = [each for each in ready if _is_ours(state, each)]
    ready.sort(key=lambda item: item.attempt.since)
    return ready, timers


def _is_ours(state: State, ready: ReadyAttempt) -> bool:
    x = ready.execution
    row = state.handed.find(x.tenant, (x.id, ready.attempt.segment, ready.scope.path, ready.number))
    return row is None if state.tenant_homes.serves(x.tenant) else row is not None and not row.outcome


__all__ = ["AttemptKey", "apply", "outstanding"]
