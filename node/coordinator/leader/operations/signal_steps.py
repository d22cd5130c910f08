"""Looks up the steps of a definition that wait for signals."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from node.coordinator.replica import Replica
from node.coordinator.run.approvals.decisions import SignalStep, current_approvers, signal_steps_in
from node.coordinator.state.executions.execution import Attempt, Execution
from node.coordinator.state.executions.program import Program
from node.language.messages import ControlPlan

cached_definitions_max: Final = 10_000
"""Maximum number of definitions whose expected signals are cached, at a few hundred bytes each."""


class SignalSteps:
    """Caches each definition's signal and approval steps."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._awaited_cache: dict[bytes, tuple[SignalStep, ...] | None] = {}

    def awaited(self, plan: bytes) -> tuple[SignalStep, ...] | None:
        """Return the signals that a definition's steps wait for, or None if they cannot be determined."""
        if plan not in self._awaited_cache:
            definition = self._replica.state.definitions.get(plan)
            if definition is None:
                return None
            self.cache_awaited(definition.program, definition.payload)
        return self._awaited_cache[plan]

    def cache_awaited(self, program: Program, payload: bytes) -> None:
        """Fill the cache of `awaited` for a definition, which need not be in the state yet."""
        if len(self._awaited_cache) >= cached_definitions_max:
            self._awaited_cache.clear()
        self._awaited_cache[program.plan.hash] = signal_steps_in(program, payload)

    def receivers(self, x: Execution, plan: ControlPlan, name: str) -> Sequence[str]:
        """Return the ids of the steps that may receive the signal."""
        awaited = self.awaited(x.plan)
        return (
            plan.step_ids if awaited is None else [each.step for each in awaited if each.may_wait_for(name)]
        )

    def approvers(self, x: Execution, attempt: Attempt) -> list[str]:
        """Return a waiting step's approvers, which may be encrypted. If empty, anyone who may send signals
        can decide.
        """
        return current_approvers(self.awaited_by(x, attempt), attempt.approvers, attempt.asked)

    def awaited_by(self, x: Execution, attempt: Attempt) -> SignalStep | None:
        """Return the definition's description of a waiting step."""
        return next((each for each in self.awaited(x.plan) or () if each.segment == attempt.segment), None)
