"""Compensates the calls whose results a function never receives, like the losers of a race.

A call is *abandoned* if the function has cancelled it, or if it has failed. Its write may take effect all the same.
This needs version 2 of the `code` step, because a function of version 1 may undo such a write itself.
"""

from __future__ import annotations

from collections.abc import Iterable

from node.coordinator.run.calls.rewind import retry_point, rewound
from node.coordinator.run.sagas.compensations import make_due
from node.coordinator.run.sagas.inheritance import compensated_steps
from node.coordinator.state.executions.call_history import NEVER, CallHistory, EventKind
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.program import Program
from node.coordinator.state.executions.retry_state import place_key


def compensate_abandoned(
    x: Execution, program: Program, history: CallHistory, numbers: Iterable[int]
) -> None:
    """Make the compensations of abandoned calls due, if they have any. Their steps must have stopped."""
    if x.saga is not None and program.plan.function_version > 1:
        make_due(x.saga, [place_key(history.calls[number].step, (number,)) for number in numbers])


def writes_being_undone(x: Execution, program: Program, history: CallHistory) -> set[int]:
    """Return the `Call.repeats` of the calls that must wait, because a compensation would undo them too.

    Nothing waits in a cancelled execution, whose compensations run only after its function has ended.
    """
    if history.cancellation is not None or x.saga is None:
        return set()
    entries = (*x.saga.due.values(), *filter(None, [x.saga.running]))
    numbers = [entry.path[0] for entry in entries if entry.path]
    calls, running = history.calls, [path[0] for body, path in x.scopes or () if body == program.call_body]
    cancelled = [n for n in running if calls[n].cancelled_after != NEVER]
    numbers += [n for n in cancelled if program.call_segments[calls[n].step] in program.undo_of]
    return {n if calls[n].repeats == NEVER else calls[n].repeats for n in numbers if n < len(calls)}


def may_be_failing(history: CallHistory) -> bool:
    """Return whether the function may be about to fail or be cancelled.

    The compensations of abandoned calls then wait, so that they run in order with all others.
    """
    if history.outcome:
        return history.outcome != "completed"
    unreceived = history.events[max(history.received, 0) :]
    return history.cancellation is not None or any(each.kind == EventKind.FAILURE for each in unreceived)


def retry_needs_undone_call(x: Execution, history: CallHistory, program: Program) -> bool:
    """Return whether a retry would make the function wait again for an abandoned call that has been compensated."""
    if x.saga is None or x.saga.compensation_status == "none":
        return False
    was_compensated = compensated_steps(x, program)
    wanted = _abandoned(history) - _abandoned(rewound(history, program, retry_point(history)))
    return any(was_compensated(history.calls[number].step, (number,)) for number in wanted)


def _abandoned(history: CallHistory) -> set[int]:
    failed = {event.call for event in history.events if event.kind == EventKind.FAILURE}
    return failed | {number for number, call in enumerate(history.calls) if call.cancelled_after != NEVER}
