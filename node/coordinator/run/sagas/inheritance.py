"""Finds the results that a fork must not inherit, because its origin has compensated their steps."""

from __future__ import annotations

from collections.abc import Callable

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import EntryKind, operation_of
from node.coordinator.state.executions.program import Program

_Place = tuple[str, tuple[int, ...]]  # (step ID, loop path)


def compensated_steps(x: Execution, program: Program) -> Callable[[str, tuple[int, ...] | None], bool]:
    """Return a test for whether a step's compensation has started or is due. A path of None matches any iteration.

    If the history omits some compensations, the test holds for every step that can have one.
    """
    saga = x.saga
    if saga is None:
        return lambda id, path: False
    started = [place for place, _ in _events(x, "compensation_started")]
    places = {*started, *[(entry.step, entry.path) for entry in saga.entries() if entry.is_due]}
    failed_children = {place for place, _ in _events(x, "compensation_failed")}.difference(started)
    if len(started) + len(failed_children) < saga.completed + saga.failed:
        ids, types = program.plan.step_ids, program.plan.step_types
        possible = {program.first_steps[segment] for segment in program.undo_of}
        possible.update([id for id, type in zip(ids, types, strict=True) if type == "sub_workflow"])
        return lambda id, path: id in possible
    steps = {id for id, _ in places}
    return lambda id, path: id in steps if path is None else (id, path) in places


def undone_steps(x: Execution) -> set[_Place]:
    """Return the steps whose own `undo` has completed. A child that compensated itself may have other writes too."""
    children = {place for place, child in _events(x, "compensation_started") if child}
    return {place for place, _ in _events(x, "compensation_completed")} - children


def _events(x: Execution, name: str) -> list[tuple[_Place, str]]:
    """Return the step and the child execution, if any, of each compensation event with this name."""
    events = [(operation_of(entry), entry.path) for entry in x.journal if entry.kind == EntryKind.OPERATION]
    return [
        ((about["step"], path), about.get("child", "")) for about, path in events if about["event"] == name
    ]


def compensated_refusal(step: str, restart_from: str, program: Program) -> str:
    """Return the reason for refusing a fork that would inherit the result of `step`."""
    first = program.first_steps[program.roots[0][0]]
    choices = f"{restart_from}, or from {first}" if restart_from != first else first
    return (
        f"step {step} was compensated, so a fork cannot reuse its result: fork from {choices} to start again"
    )


def handler_refusal(program: Program, step: str) -> str:
    """Return the reason for refusing a fork from this step if it is part of a handler, and otherwise ""."""
    ids = program.plan.step_ids
    if step not in ids or program.scope_of[program.segment_of(ids.index(step))] not in program.handler_of:
        return ""
    return (
        f"step {step} is part of a compensation or of the finally steps, where a fork cannot start: fork from a "
        "step of the normal flow, or redrive the step's dead letter"
    )
