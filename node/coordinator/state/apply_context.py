"""The context that a command receives when it is applied."""

from __future__ import annotations

from node.coordinator.state.effects import Effects
from node.coordinator.state.state import State


class ApplyContext:
    """The state, the cluster time, and the effects collected so far while one batch is applied."""

    __slots__ = ("fx", "now", "state")

    def __init__(self, state: State, fx: Effects, now: float) -> None:
        self.state = state
        self.fx = fx
        self.now = now
