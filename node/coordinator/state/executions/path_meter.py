"""The extension point for usage that adds up along an execution's critical path, instead of over all attempts."""

from __future__ import annotations

from abc import ABC, abstractmethod

from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.extensions import Extension
from node.language.messages import ControlPlan, Usage


class PathMeter(Extension, ABC):
    """Totals a reserved meter that measures elapsed time, which parallel steps spend only once."""

    @abstractmethod
    def share_of_iteration(self, used: Usage, parallel: int) -> Usage:
        """Return what an iteration adds to a loop that runs `parallel` iterations at once. Runs inside `apply`."""

    @abstractmethod
    def with_total(self, x: Execution, plan: ControlPlan, usage: Usage | None) -> Usage | None:
        """Return `usage` with the execution's total. `usage` is the sum over all attempts, if it was requested."""
