"""Finds the call of a workflow function that the signal of a callback is for. See thaiyyal/workflows/callbacks.py."""

from __future__ import annotations

from node.coordinator.run.approvals.decisions import waiting_for
from node.coordinator.state.executions.call_history import NEVER
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.program import Program
from thaiyyal.workflows.callbacks import call_number_in, type_name


def is_callback(program: Program, signal: str) -> bool:
    """Return whether a signal belongs to a callback."""
    return program.function_segment >= 0 and call_number_in(signal) is not None


def payload_type_name(x: Execution, signal: str) -> str:
    """Return the name under which the definition's `types` has the payload of a signal."""
    number = call_number_in(signal)
    if x.calls is None or number is None or number >= len(x.calls.calls):
        return signal
    return type_name(x.calls.calls[number].step)


def is_callback_open(x: Execution, program: Program, signal: str) -> bool:
    """Return whether a callback has no payload yet, and its call waits for one or is about to."""
    history, number = x.calls, call_number_in(signal)
    if history is None or number is None or number >= len(history.calls) or x.ending:
        return False
    if any(waiting_for(x, signal)):
        return True
    call = history.calls[number]
    segment = program.call_segments.get(call.step)
    if segment is None or program.last_types[segment] != "wait_signal":
        return False
    if call.cancelled_after != NEVER or signal in (x.signals or {}):
        return False
    scope = (x.scopes or {}).get((program.call_body, (number,)))
    if scope is None:
        return number in history.to_reopen
    return all(attempt.resume is None for attempt in scope.attempts.values())
