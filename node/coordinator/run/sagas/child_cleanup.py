"""Continues a cleanup that waits for a child execution.

The cleanup first waits for each child that it has cancelled. Later, it reopens each completed child that has
compensations, and waits until the child has run them. That child then ends as `cancelled`.
"""

from __future__ import annotations

from node.coordinator.run.lifecycle.business_keys import offer_keys_to_children, why_key_in_use
from node.coordinator.run.lifecycle.children import (
    compensation_problem,
    has_compensations,
    may_be_in_doubt,
    outcome_of,
)
from node.coordinator.run.recordings.recorded_events import ChildSettled
from node.coordinator.run.retries.revival import revive
from node.coordinator.run.sagas.cleanup import (
    advance_cleanup,
    compensation_ended,
    conclude,
)
from node.coordinator.run.sagas.cleanup_records import child_error, record_failure
from node.coordinator.run.sagas.compensations import add_compensation, take_compensation
from node.coordinator.run.transition import Transition
from node.coordinator.state.effects import EndedChild
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.key_index import business_key_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import State, StoredDefinition
from node.language.messages import StepError


def cleanup_waiting_for(state: State, parent_id: str, child_id: str) -> Execution | None:
    """Return the parent if its cleanup waits for this child."""
    x = state.executions.get(parent_id)
    return x if x is not None and x.saga is not None and x.saga.waits_for == child_id else None


def notify_cleanup(t: Transition, child: Execution, definition: StoredDefinition) -> bool:
    """Continue the parent's cleanup, and return True, if it waits for this child, which has just ended."""
    x = cleanup_waiting_for(t.state, child.parent.id, child.id) if child.parent is not None else None
    if x is None:
        return False
    if must_be_reopened(x, child):  # Its record has to reach the history first.
        t.fx.ended_children.append(EndedChild(x.id, "", (), child.id))
    else:
        report_child(t, x, child, definition)
    return True


def must_be_reopened(x: Execution, child: Execution) -> bool:
    """Return whether it is the turn of a completed child to run its compensations."""
    return x.saga is not None and x.saga.running_key not in x.saga.stopping and has_compensations(child)


def reopen_child(t: Transition, parent_id: str, child: Execution, definition: StoredDefinition) -> None:
    """Make a completed child live again, to run its compensations. Its `finally` steps do not run again."""
    assert child.saga is not None
    finally_status = child.saga.finally_status
    if why_key_in_use(t.state, business_key_of(child)):
        child.business_key = ""  # A later execution holds it, and compensation must not wait for that one.
    revive(t, child, definition, {"parent": parent_id}, event="execution_reopened")
    child.saga.finally_status = finally_status
    text = f"cancelled: execution {parent_id}, which started it, is compensating its writes"
    conclude(t, child, definition.program, "cancelled", StepError("cancelled", text, None, retryable=False))


def report_child(t: Transition, x: Execution, child: Execution, definition: StoredDefinition) -> None:
    """Tell the waiting cleanup how a child has ended."""
    saga, problem = child.saga, compensation_problem(child)
    has_result = child.status == "completed" and not (saga is not None and saga.restarted_as)
    outcome = outcome_of(child, definition, t.state.extensions) if has_result else None
    report(
        t, x, ChildSettled(t.now, None, outcome, has_compensations(child), may_be_in_doubt(child), problem)
    )


def report(t: Transition, x: Execution, event: ChildSettled) -> None:
    """Record the end of the awaited child in its parent, and continue the cleanup."""
    t.touch(x, event)
    child_settled(t, x, t.state.definitions[x.plan].program, event)


def child_settled(t: Transition, x: Execution, program: Program, event: ChildSettled) -> None:
    """Continue a cleanup after the child that it waited for has ended."""
    saga = x.saga
    assert saga is not None
    assert saga.running is not None
    key = saga.running_key
    entry = saga.stopping.get(key, saga.running)
    if x.retry_state is not None and (link := x.retry_state.children.get(key)) is not None:
        link.has_ended, link.may_be_in_doubt = True, event.is_in_doubt
    error = child_error(entry, event.problem) if event.problem else None
    if not saga.outcome:
        offer_keys_to_children(t, x)
    if key not in saga.stopping:
        compensation_ended(t, x, program, saga, error)
        return
    take_compensation(t, x, key)
    if error is not None:
        record_failure(t, x, saga, entry, error)
    if event.outcome is not None:  # The child completed before the cancellation could stop it.
        if program.segment_of(program.plan.step_ids.index(entry.step)) in program.undo_of:
            entry.child, entry.values[entry.step] = "", event.outcome
            t.retain_payloads(x, event.outcome)
        if not entry.child or event.has_compensations:
            add_compensation(t, x, key, entry)
    advance_cleanup(t, x, program)
