"""Signals that are addressed to a business key instead of an execution. From feature level 20."""

from __future__ import annotations

from collections.abc import Iterable

from node.coordinator.run.approvals.decisions import APPROVAL, SignalStep, may_still_wait, waiting_for
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.state import State


def readers_of(steps: Iterable[SignalStep], name: str) -> list[int]:
    """Return the segments that could wait for a signal. Approvals are omitted, as a decision is for the holder only."""
    return [each.segment for each in steps if each.may_wait_for(name) and each.type != APPROVAL]


def can_receive(state: State, x: Execution, name: str, readers: list[int]) -> bool:
    """Return whether one of these segments waits for the signal, or may still do so."""
    if x.ending:
        return False
    program = state.definitions[x.plan].program
    is_awaited = any(attempt.segment in readers for _, attempt in waiting_for(x, name))
    return is_awaited or any(may_still_wait(x, program, segment) for segment in readers)
