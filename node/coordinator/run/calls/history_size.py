"""Limits the size of a function's history. Changing a limit changes a rule of `apply`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from node.coordinator.state.executions.call_history import CallHistory
from node.coordinator.state.state import State
from node.schema.feature_levels import LEVEL_0_24

_HISTORY_BYTES_MAX: Final = 1024**3


def history_bytes_max(state: State) -> int:
    """Return the maximum size of the arguments and results of one execution, including offloaded ones."""
    inline_max = state.limits.loop_results_bytes_max
    return max(_HISTORY_BYTES_MAX, inline_max) if state.level >= LEVEL_0_24 else inline_max


def inline_size(history: CallHistory) -> int:
    """Return the size of the values that are not offloaded, which must fit in one task message."""
    return sum(map(len, history.values()))


def exceeded_size(state: State, history: CallHistory, items: Sequence[bytes] = ()) -> str:
    """Return the size limit that the history exceeds, or "". `history.size` already counts the new `items`."""
    inline_max = state.limits.loop_results_bytes_max
    if history.size <= inline_max:
        return ""
    if history.size > history_bytes_max(state):
        return f"{history_bytes_max(state)} bytes of arguments and results"
    if inline_size(history) + sum(map(len, items)) > inline_max:
        return f"{inline_max} bytes of arguments and results that are smaller than 32 KiB"
    return ""
