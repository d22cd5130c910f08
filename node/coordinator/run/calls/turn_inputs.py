"""Builds the input of a function's next turn."""

from __future__ import annotations

from node.coordinator.state.executions.call_history import CallEvent
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.program import Program
from node.schema.feature_levels import LEVEL_0_24


def turn_input_of(x: Execution, program: Program, level: int, expected: CallEvent | None = None) -> bytes:
    """Return the `resume` value of the next turn. `expected` is an event that is not committed yet."""
    history, policy = x.calls, program.plan.on_bug
    assert history is not None
    if level < LEVEL_0_24 or policy == "fail" or program.plan.is_test_run:
        on_bug = ""
    elif policy == "pause" or x.has_written or (history.session is None and has_written(x, program)):
        on_bug = "pause"
    else:
        on_bug = "pause_after_undo"
    return history.turn_input(expected, on_bug)


def has_written(x: Execution, program: Program) -> bool:
    """Return whether a failure would lose something. The calls count too, because they may be a fork's, or older."""
    return x.has_written or any(
        call.has_started and is_write(program, program.call_segments.get(call.step))
        for call in (x.calls.calls if x.calls is not None else ())
    )


def is_write(program: Program, segment: int | None) -> bool:
    """Return whether the step of a call changes something outside the execution, as a child may."""
    return segment is None or program.writes[segment] or program.last_types[segment] == "sub_workflow"
