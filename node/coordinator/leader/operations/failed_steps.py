"""Decides which steps of a failed execution a person can skip or resolve, and whether it then continues."""

from __future__ import annotations

from node.coordinator.leader.reads.views import nobody_runs, step_views
from node.coordinator.operations import ResolveOperation
from node.coordinator.run.calls.rewind import failed_calls, reopened_by_retry
from node.coordinator.run.commands.operations import format_place
from node.coordinator.run.commands.resolutions import in_doubt_key
from node.coordinator.run.interventions.operation_rules import cannot_supply_result
from node.coordinator.run.retries.legacy_retries import derive_retained_keys, derive_retry_state
from node.coordinator.run.retries.unfinished_steps import runs_again
from node.coordinator.state.executions.execution import Execution, decode_execution, encode_execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import RetryState
from node.coordinator.state.executions.saga import PERSON
from node.coordinator.state.executions.scopes import decided_status, is_compensated
from node.coordinator.state.state import State
from node.errors import Conflict, Problem, RequestInvalid
from node.language.v2.steps.control import DETACHED
from node.schema.feature_levels import LEVEL_0_24

Path = tuple[int, ...]


def editable_record(state: State, x: Execution, program: Program) -> Execution:
    """Return a copy of an ended execution, with its retry state."""
    x = decode_execution(encode_execution(x))
    derive_retry_state(state, x, program)
    derive_retained_keys(state, x, program)
    return x


def check_failed_step(state: State, x: Execution, program: Program, step: int, path: Path) -> bool:
    """Raise Conflict unless this step of a failed execution can be skipped.

    Return True if `Revive` can store its result directly, and False if the result must be stored as a `Finding`.
    """
    name, segment = program.plan.step_ids[step], program.segment_of(step)
    is_top_level = not path and not program.scope_of[segment]
    refusal = cannot_supply_result(program, segment, step, x.outputs)
    is_its_error = is_top_level and x.error is not None and x.error.node == name
    if is_its_error and refusal is None:
        return True
    if state.level < LEVEL_0_24:
        if not is_top_level:
            raise Conflict(f"skipping a failed item or call requires cluster feature level {LEVEL_0_24}")
        text = f"execution {x.id} failed at step {x.error and x.error.node}; only that step can be skipped"
        raise Conflict((is_its_error and refusal) or text)
    places = _failed_places(x, program)
    if (name, path) not in places:
        choices = [f"`{id}{' --path ' * bool(at)}{','.join(map(str, at))}`" for id, at in places[:5]]
        raise Conflict(
            (is_its_error and refusal)
            or f"only a {'step' if x.calls is None else 'call'} that has failed can be skipped, and "
            f"{format_place(name, path)} is not one; in execution {x.id}, that is {', '.join(choices) or 'none'}"
        )
    # A runner computes the earlier steps of the task. Only the result of a write may choose a branch.
    known = dict.fromkeys(program.segments[segment].steps, b"")
    is_write = program.writes[segment] and name == program.last_steps[segment]
    if not is_write and (refusal := cannot_supply_result(program, segment, step, known)):
        raise Conflict(refusal)
    return False


def _failed_places(x: Execution, program: Program) -> list[tuple[str, Path]]:
    """Return the steps that have failed or are in doubt, and that a retry would run again. Loops are left out."""
    if x.calls is not None:
        return [(x.calls.calls[number].step, (number,)) for number in failed_calls(x.calls, program)]
    return [
        (step.id, step.path)
        for step in step_views(x, program.plan, nobody_runs)
        if (
            step.in_doubt
            or (step.status == "failed" and step.error and len(step.error.path) <= len(step.path))
        )
        and runs_again(x, program, step.id, step.path, ())
    ]


def is_last_obstacle(x: Execution, program: Program, step: str, path: Path) -> bool:
    """Return whether a retry of the failed execution would reach this step, and no write that is in doubt.

    A child continues only with its parent, which may have handled the failure, or compensated its other steps.
    """
    if x.status != "failed" or is_compensated(x) or (x.parent is not None and x.parent.on_cancel != DETACHED):
        return False
    reopened = set(reopened_by_retry(x.calls, program)) if x.calls is not None else set()
    others = (x.retry_state or RetryState()).in_doubt.values()
    return runs_again(x, program, step, path, reopened) and not any(
        runs_again(x, program, write.step, write.path, reopened) for write in others
    )


def is_only_compensated(x: Execution, operation: ResolveOperation) -> bool:
    """Return whether only a compensation can still read the result of a resolved write."""
    if x.calls is not None and not x.status and operation.path:
        return operation.path[0] in {event.call for event in x.calls.events}
    return x.status != "failed" and bool(x.status or decided_status(x))


def check_has_result(x: Execution, operation: ResolveOperation) -> None:
    """Refuse a write that took effect without its result, if later steps may read that. A finding is final."""
    is_blocked = x.saga is not None and x.saga.waits_for == PERSON
    if (
        operation.is_result_omitted
        and in_doubt_key(x, operation.step, operation.path) is not None
        and not (is_blocked or is_only_compensated(x, operation))
    ):
        text = (
            f"the steps after {format_place(operation.step, operation.path)} may read its result, so send it as "
            "`result` (--value); send null if it has none"
        )
        raise RequestInvalid(text, code="missing_field", status=422, problems=[Problem("result", text)])
