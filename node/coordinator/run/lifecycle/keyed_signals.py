"""Signals that are addressed to a business key instead of an execution."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from node.coordinator.run.approvals.decisions import APPROVAL, SignalStep, may_still_wait, waiting_for
from node.coordinator.state.effects import CommandRefused
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.key_index import BusinessKey
from node.coordinator.state.executions.start_options import KeyedSignal
from node.coordinator.state.state import State

NO_RECEIVER: Final = "not_waiting"
RECEIVER_CHANGED: Final = "receiver_changed"
"""The refusal of a signal that was encrypted for another execution. The sender encrypts it again."""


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


def choose_receiver(
    state: State, key: BusinessKey, signal: KeyedSignal, new_row: bytes
) -> Execution | CommandRefused | None:
    """Return the execution that receives a signal, or None if a new one with the key row `new_row` does."""
    changed = CommandRefused(
        RECEIVER_CHANGED, "the business key has just changed hands; send the signal again"
    )
    for x in state.business_keys.in_order(key):
        if x.plan not in signal.readers:
            return changed
        if can_receive(state, x, signal.name, signal.readers[x.plan]):
            return x if signal.row in (x.key_rows or [b""]) else changed
    if not signal.starts or state.business_keys.collector(key) is not None:
        text = (
            f"no execution of workflow {key[1]} with this business key can receive the signal {signal.name}"
        )
        return CommandRefused(NO_RECEIVER, text)
    return None if signal.row == new_row else changed
