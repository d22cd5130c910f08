"""Explains the compensations, `finally` steps and restarts of an execution."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from node.api.shared.writes.report import resolve_command
from node.coordinator.engine import CleanupView, StepPlace
from node.coordinator.leader.reads.cleanup_views import cleanup_view
from node.coordinator.operations import StepWaitReason
from node.coordinator.run.approvals.decisions import format_names
from node.coordinator.run.commands.operations import format_place
from node.coordinator.run.interventions.operation_rules import start_again_command
from node.coordinator.run.sagas.compensations import blocking_writes
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import EntryKind
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.saga import PERSON, RESTARTED
from node.coordinator.state.executions.scopes import is_compensated
from node.features.executions.explanations.wording import format_count

_OUTCOMES = {
    "completed": "its steps have completed",
    "failed": "it has failed",
    "cancelled": "it was cancelled",
    RESTARTED: "it will restart",
}


def cleanup_reasons(x: Execution, program: Program) -> Iterator[StepWaitReason]:
    """Yield the in-doubt writes, or the child, that the cleanup waits for. Neither has an open step."""
    saga = x.saga
    if saga is not None and saga.waits_for == PERSON:
        for _, write in blocking_writes(x, program):
            command = resolve_command(x, write.step, write.path)
            yield StepWaitReason(
                step=write.step,
                path=write.path,
                code="in_doubt",
                text="its write may have taken effect; check in the external system, and then state the result",
                to_change=f"{command} --took-effect --value JSON, or {command} --no-effect",
            )
    elif saga is not None and saga.waits_for and saga.running is not None:
        yield StepWaitReason(
            step=saga.running.step,
            path=saga.running.path,
            code="child",
            text=f"the cleanup is waiting for its child execution {saga.waits_for} to stop and compensate its writes",
            to_change=f"thaiyyal-node why {saga.waits_for}",
            detail={"execution_id": saga.waits_for},
        )


def explain_cleanup(x: Execution, program: Program) -> tuple[str, str] | None:
    """Return what the cleanup of a live execution is doing and what would change that, or None if it is idle."""
    saga = x.saga
    if saga is None or not (saga.outcome or saga.running or saga.waits_for):
        return None
    cleanup = cleanup_view(x, saga, program.plan)
    cause = _OUTCOMES.get(saga.outcome, "some of its steps were cancelled")
    change = f"to end it without its cleanup: thaiyyal-node executions terminate {x.id}"
    dead = next((each for each in cleanup.failures if each.dead_letter), None) if cleanup else None
    if cleanup is not None and cleanup.in_doubt:
        what = "restart" if saga.outcome == RESTARTED else "compensation"
        text = (
            f"the {what} is blocked until a person resolves the in-doubt writes of {_names(cleanup.in_doubt)}"
        )
        change = next(cleanup_reasons(x, program)).to_change
    elif dead is not None:
        what = "the finally step" if saga.running is None else "the compensation of"
        text = f"{what} {_names([dead])} has failed, and the cleanup is waiting for dead letter {dead.dead_letter}"
        change = f"thaiyyal-node dead-letters redrive {dead.dead_letter}"
    elif saga.waits_for:
        text = f"the cleanup is waiting for child execution {saga.waits_for}"
        change = f"thaiyyal-node why {saga.waits_for}"
    elif cleanup is not None and cleanup.running is not None:
        text = f"compensating step {_names([cleanup.running])} ({saga.completed} done, {cleanup.remaining} remaining)"
    elif saga.finally_status == "running":
        text = "running its finally steps"
    else:
        text = "waiting for its running steps to report first"
    return f"{cause}; {text}", change


def explain_ended_cleanup(x: Execution, program: Program, to_change: str) -> tuple[str, str]:
    """Return the clauses that describe the cleanup of an ended execution, and the advice that replaces `to_change`."""
    cleanup = cleanup_view(x, x.saga, program.plan) if x.saga is not None else None
    text = "".join(f"; {clause}" for clause in _ended_clauses(cleanup)) if cleanup is not None else ""
    if x.saga is not None and x.saga.restarted_as:
        return f", and restarted as {x.saga.restarted_as}{text}", f"thaiyyal-node why {x.saga.restarted_as}"
    if x.status == "failed" and is_compensated(x):
        return f"{text}; it cannot be retried, but it can be started again", start_again_command(x, program)
    return text, to_change


def _ended_clauses(cleanup: CleanupView) -> Iterator[str]:
    if cleanup.compensated:
        yield f"{format_count(cleanup.compensated, 'step was', 'steps were')} compensated"
    if cleanup.failures:
        yield f"the cleanup of {_names(cleanup.failures)} failed and was given up, so it must be done manually"
    if cleanup.skipped:
        yield f"the compensation of {_names(cleanup.skipped)} was skipped, so those writes may still be in effect"
    if cleanup.finally_status == "skipped":
        yield "its finally steps were skipped"


def _names(places: Sequence[StepPlace]) -> str:
    return format_names([format_place(each.step, each.path) for each in places])


def explain_futile_retry(x: Execution, program: Program) -> StepWaitReason | None:
    """Return why a retry changes nothing, if a `fail` step ended the execution after it had handled an error."""
    ids, name = program.plan.step_ids, x.error.node if x.error is not None and x.status == "failed" else None
    if name not in ids or program.plan.step_types[ids.index(name)] != "fail" or is_compensated(x):
        return None
    segment = program.segment_of(ids.index(name))
    if program.scope_of[segment] or all(
        e.kind != EntryKind.FAILED or e.segment == segment for e in x.journal
    ):
        return None
    return StepWaitReason(
        step=ids[ids.index(name)],
        code="fails_again",
        text="a retry runs only this `fail` step again, and not the step whose error was handled; a fork is needed",
        to_change=start_again_command(x, program),
    )
