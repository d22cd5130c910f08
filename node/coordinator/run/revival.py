"""Brings an ended execution back from its record, for `retry` and for a retried `sub_workflow` step."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from node.coordinator.run.legacy_retries import derive_retry_state, with_retry_state
from node.coordinator.run.loop_progress import lost_progress
from node.coordinator.run.marking import why_closed
from node.coordinator.run.retry_tracking import AnyEntry
from node.coordinator.state.journal import operation_entry
from node.coordinator.state.program import Program
from node.coordinator.state.retry_state import RetryState
from node.coordinator.state.state import Definition, Execution, State, values_of

if TYPE_CHECKING:
    from node.coordinator.run.transition import Transition


def why_values_are_gone(state: State, x: Execution, *more: bytes) -> str:
    """Return why the execution's values can no longer be used, or "" if they can."""
    return state.payloads.unknown(x.tenant, *more, *values_of(x)) or why_closed(state, x.key_rows or ())


def why_writes_would_repeat(
    state: State, x: Execution, program: Program, runs_again: Callable[[AnyEntry], bool] = lambda _: True
) -> str:
    """Return why running the selected steps again could repeat a write, or "" if it could not."""
    entries = with_retry_state(state, x, program).retry_state or RetryState()
    return next(
        (lost_progress(loop.step).message for loop in entries.lost_loops.values() if runs_again(loop)), ""
    )


def revive(t: Transition, x: Execution, definition: Definition, about: dict[str, Any]) -> None:
    """Make a decoded record a running execution again. No step runs until the caller starts it."""
    t.note_before(x, is_migration=False)
    derive_retry_state(t.state, x, definition.program)
    x.generation += 1
    t.bring(x, definition)
    x.journal.append(operation_entry(t.now, "execution_retried", **about, generation=x.generation))
