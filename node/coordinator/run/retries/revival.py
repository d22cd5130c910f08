"""Brings an ended execution back from its record, for `retry` and for a retried `sub_workflow` step."""

from __future__ import annotations

from collections.abc import Callable
from itertools import chain
from typing import Any

from node.coordinator.run.calls.rewind import why_not_rewound
from node.coordinator.run.lifecycle.activation import make_live
from node.coordinator.run.lifecycle.triggers import trigger_rows_of
from node.coordinator.run.retries.findings import journal_findings
from node.coordinator.run.retries.legacy_retries import (
    derive_retained_keys,
    derive_retry_state,
    with_retry_state,
)
from node.coordinator.run.retries.loop_progress import is_loop, lost_progress, would_repeat
from node.coordinator.run.retries.retry_tracking import AnyEntry, belongs_to
from node.coordinator.run.transition import Transition
from node.coordinator.run.value_protection import ValueProtection
from node.coordinator.state.executions.execution import Execution, Scope
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import RetryState
from node.coordinator.state.executions.scopes import values_of
from node.coordinator.state.old_levels import level_19
from node.coordinator.state.state import State, StoredDefinition


def why_values_are_gone(state: State, x: Execution, *more: bytes) -> str:
    """Return why the execution's values can no longer be used, or "" if they can."""
    return state.payloads.reference_problem(x.tenant, *more, *values_of(x)) or state.extensions.only(
        ValueProtection
    ).why_unusable(state, x.key_rows or ())


def why_trigger_refuses(state: State, x: Execution) -> str:
    """Return why the trigger of an ended execution does not allow a retry, or "" if it does."""
    if not x.status or x.starter is None:
        return ""
    return trigger_rows_of(state, x.starter).why_not_retried(state, x, x.starter)


def why_writes_would_repeat(
    state: State, x: Execution, program: Program, runs_again: Callable[[AnyEntry], bool] = lambda _: True
) -> str:
    """Return why running the selected steps again could repeat a write, or "" if it could not."""
    if problem := why_trigger_refuses(state, x):
        return problem
    if x.status and x.calls is not None and (problem := why_not_rewound(x.calls, program)):
        return problem
    entries = with_retry_state(state, x, program).retry_state or RetryState()
    return next(
        (lost_progress(loop.step).message for loop in entries.lost_loops.values() if runs_again(loop)), ""
    )


def loop_has_written(state: State, x: Execution, program: Program, scope: Scope, segment: int) -> bool:
    """Return whether the segment is a failed loop that may have had an effect, so that its input cannot be edited.

    Below feature level 20, an iteration with a failed child or a 504 left no progress, so the retry state counts too.
    """
    if level_19.applies(state) or not program.has_effects[segment] or not is_loop(program, segment):
        return False
    if would_repeat(x, program, scope, segment):
        return True
    entries = with_retry_state(state, x, program).retry_state or RetryState()
    found = chain[AnyEntry](
        entries.in_doubt.values(),
        entries.retained_keys.values(),
        entries.children.values(),
        entries.lost_loops.values(),
    )
    return any(map(belongs_to(program, segment, scope.path), found))


def revive(
    t: Transition,
    x: Execution,
    definition: StoredDefinition,
    about: dict[str, Any],
    event: str = "execution_retried",
) -> None:
    """Make a decoded record a running execution again. No step runs until the caller starts it."""
    t.recorder.record_previous(x, is_migration=False)
    derive_retry_state(t.state, x, definition.program)
    derive_retained_keys(t.state, x, definition.program)
    x.generation += 1
    make_live(t, x, definition)
    journal_findings(t.now, x)
    if x.starter is not None:
        trigger_rows_of(t.state, x.starter).retried(t, x, x.starter)
    x.journal.append(operation_entry(t.now, event, **about, generation=x.generation))
