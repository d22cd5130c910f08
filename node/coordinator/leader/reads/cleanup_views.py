"""Builds the public view of an execution's compensations and `finally` steps. This does no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from node.coordinator.engine import CleanupFailure, CleanupView, RunningCompensation, StepPlace
from node.coordinator.run.commands.operations import format_place
from node.coordinator.run.sagas.compensations import blocking_writes
from node.coordinator.state.executions.deadletters import letter_id
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import EntryKind
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.saga import PERSON, RESTARTED, Saga
from node.language.messages import ControlPlan, StepError

CLEANUP_LISTED_MAX: Final = 100
"""The maximum length of each list in an execution's `cleanup`."""


def handler_steps(plan: ControlPlan) -> dict[int, str]:
    """Map each step of a handler to the ID of the step that it compensates, or to "" if it is a `finally` step."""
    bodies = {
        body.index: "" if body.undoes is None else plan.step_ids[body.undoes]
        for body in plan.bodies
        if body.is_finally or body.undoes is not None
    }
    steps: dict[int, str] = {}
    for segment in plan.segments if bodies else ():
        if segment.scope in bodies:
            steps |= dict.fromkeys(segment.steps, bodies[segment.scope])
            if segment.body is not None:
                bodies[segment.body] = bodies[segment.scope]
    return steps


def cleanup_problem(x: Execution, program: Program) -> str:
    """Return why a live execution's cleanup waits for a person: `blocked`, `failed` (a dead letter), or ""."""
    saga = x.saga
    if saga is None or not (saga.waits_for or saga.running or saga.finally_status):
        return ""
    if saga.waits_for == PERSON:
        return "blocked"
    handlers = (scope for scope in (x.scopes or {}).values() if scope.body in program.handler_of)
    return "failed" if any(attempt.dead for scope in handlers for attempt in scope.attempts.values()) else ""


def purge_effect(x: Execution, program: Program, segment: int) -> str:
    """Return what purging the dead letter of a handler's step does. Return "" for a step of the normal flow."""
    if x.saga is None or program.scope_of[segment] not in program.handler_of:
        return ""
    if (entry := x.saga.running) is None:
        return "the remaining finally steps are given up, and the execution ends"
    name = format_place(entry.step, entry.path)
    return f"the compensation of {name} is given up, so its write remains in effect; the other compensations continue"


def cleanup_view(x: Execution, saga: Saga, plan: ControlPlan) -> CleanupView | None:
    """Return the state of the cleanup, or None if the execution has nothing to clean up."""
    has_handlers = any(body.is_finally or body.undoes is not None for body in plan.bodies)
    if not (has_handlers or saga.registered or saga.failed or saga.waits_for or saga.outcome == RESTARTED):
        return None
    is_needed = x.status == "terminated" or (not x.status and saga.outcome not in ("completed", RESTARTED))
    running = None if x.status else saga.running
    remaining = len(saga.due) + len(saga.stopping) + (len(saga.pending) if is_needed else 0)
    remaining += saga.running is not None and saga.running_key not in saga.stopping
    dead = list(islice(_dead_letters(x, saga, plan), CLEANUP_LISTED_MAX + 1))
    blocking = blocking_writes(x, Program(plan)) if saga.waits_for == PERSON else ()
    in_doubt = [StepPlace(write.step, write.path) for _, write in islice(blocking, CLEANUP_LISTED_MAX + 1)]
    skipped = list(islice(saga.entries(), CLEANUP_LISTED_MAX + 1)) if x.status == "terminated" else []
    given_up = [
        CleanupFailure(each.step or each.error.node or "", each.path, each.error) for each in saga.failures
    ]
    return CleanupView(
        outcome=saga.outcome or None,
        compensation=_compensation_status(x, saga, remaining, has_dead_letter=bool(dead)),
        compensated=saga.completed,
        remaining=remaining,
        running=RunningCompensation(running.step, running.path, running.child or None) if running else None,
        in_doubt=in_doubt[:CLEANUP_LISTED_MAX],
        failures=(dead + given_up)[:CLEANUP_LISTED_MAX],
        skipped=[StepPlace(entry.step, entry.path) for entry in skipped[:CLEANUP_LISTED_MAX]],
        finally_status=_finally_status(x, saga, plan, has_dead_letter=bool(dead)),
        can_retry=x.status == "failed" and not saga.is_compensated,
        truncated=max(len(in_doubt), len(dead) + len(given_up), len(skipped)) > CLEANUP_LISTED_MAX,
    )


def _compensation_status(x: Execution, saga: Saga, remaining: int, *, has_dead_letter: bool) -> str:
    if x.status == "terminated" and remaining:
        return "skipped"
    if saga.waits_for == PERSON:
        return "blocked"
    if saga.running is not None:
        return "failed" if has_dead_letter else "running"
    if saga.failed:
        return "failed"
    return "pending" if remaining and not x.status else "completed" if saga.completed else "none"


def _finally_status(x: Execution, saga: Saga, plan: ControlPlan, *, has_dead_letter: bool) -> str:
    if saga.finally_status:
        return "failed" if has_dead_letter and saga.finally_status == "running" else saga.finally_status
    if saga.outcome == RESTARTED or not any(body.is_finally for body in plan.bodies):
        return "none"
    return "skipped" if x.status else "pending"


def _dead_letters(x: Execution, saga: Saga, plan: ControlPlan) -> Iterator[CleanupFailure]:
    """Yield the dead letters of the running handler, newest first."""
    if saga.running is None and saga.finally_status != "running":
        return
    steps = handler_steps(plan)
    waiting = {
        letter_id(attempt.dead): plan.step_ids[step]
        for scope in (x.scopes or {}).values()
        for attempt in scope.attempts.values()
        if attempt.dead and (step := plan.segments[attempt.segment].steps[-1]) in steps
    }
    for entry in reversed(x.journal):
        if not waiting:
            return
        if entry.kind == EntryKind.DEAD and entry.error is not None and entry.text in waiting:
            yield _failure(saga, waiting.pop(entry.text), entry.error, entry.text)
    for id, step_id in waiting.items():  # The history is full.
        yield _failure(saga, step_id, StepError("step_failed", f"see dead letter {id}", step_id, False), id)


def _failure(saga: Saga, step: str, error: StepError, dead_letter: str) -> CleanupFailure:
    if saga.running is None:
        return CleanupFailure(error.node or step, (), error, dead_letter)
    return CleanupFailure(saga.running.step, saga.running.path, error, dead_letter)
