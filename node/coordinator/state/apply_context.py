"""What a command may use when it is applied."""

from __future__ import annotations

from node.coordinator.state.effects import Effects
from node.coordinator.state.state import State


class ApplyContext:
    """One batch being applied: the state, cluster time, and the effects collected so far."""

    __slots__ = ("fx", "now", "state")

    def __init__(self, state: State, fx: Effects, now: float) -> None:
        self.state = state
        self.fx = fx
        self.now = now
