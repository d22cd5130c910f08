"""Records the events and the failures of a cleanup."""

from __future__ import annotations

from typing import Any

from node.coordinator.run.encoded_values import error_for_journal
from node.coordinator.run.lifecycle.loop_summaries import summary_threshold
from node.coordinator.run.retries.retry_tracking import AnyEntry
from node.coordinator.run.transition import Transition
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.journal import operation_entry
from node.coordinator.state.executions.saga import (
    FAILURES_LISTED_MAX,
    Compensation,
    FailedHandler,
    Saga,
)
from node.language.messages import StepError


def record_event(
    t: Transition, x: Execution, event: str, entry: AnyEntry | None = None, **about: Any
) -> None:
    """Add an event to the history. The events of single steps are omitted from a history that is nearly full."""
    if entry is None:
        x.journal.append(operation_entry(t.now, event, **about))
    elif len(x.journal) <= summary_threshold(t):
        x.journal.append(operation_entry(t.now, event, path=entry.path, step=entry.step, **about))


def record_failure(t: Transition, x: Execution, saga: Saga, entry: Compensation, error: StepError) -> None:
    """Record that a step's effect was not compensated."""
    saga.failed += 1
    if len(saga.failures) < FAILURES_LISTED_MAX:
        saga.failures.append(FailedHandler(entry.step, entry.path, error_for_journal(x, error)))
    record_event(t, x, "compensation_failed", entry, code=error.code)


def child_error(entry: Compensation, problem: str) -> StepError:
    """Return the error of a compensation whose child execution has not compensated all of its writes."""
    text = f"the writes of the child execution {entry.child} were not all compensated: {problem}"
    return StepError("compensation_failed", text, entry.step, retryable=False)


def record_child_failure(t: Transition, x: Execution, entry: Compensation, problem: str) -> None:
    """Record the `problem` of a child that has failed. A retry of its step reports the same child again."""
    saga = x.saga
    if saga is not None and all((each.step, each.path) != (entry.step, entry.path) for each in saga.failures):
        record_failure(t, x, saga, entry, child_error(entry, problem))
