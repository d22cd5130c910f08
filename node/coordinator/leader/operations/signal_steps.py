"""Looks up the steps of a definition that wait for signals."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from node.coordinator.replica import Replica
from node.coordinator.run.approvals.decisions import (
    APPROVAL,
    SignalStep,
    current_approvers,
    format_names,
    signal_steps_in,
)
from node.coordinator.run.lifecycle.keyed_signals import readers_of
from node.coordinator.state.executions.execution import Attempt, Execution
from node.coordinator.state.executions.program import Program
from node.errors import RequestInvalid
from node.language.messages import ControlPlan
from node.language.v2.steps.code import UPDATE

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

    def readers(
        self, plans: Collection[bytes], name: str, *, required: bytes = b"", is_update: bool = False
    ) -> dict[bytes, list[int]]:
        """Return the segments of each plan that could wait for a signal by key.

        Raises RequestInvalid for an approval, or if the `required` plan (by default, every plan) never waits for it.
        """
        steps = {
            plan: [each for each in self.awaited(plan) or () if (each.type == UPDATE) == is_update]
            for plan in plans
        }
        if any(
            each.type == APPROVAL and each.may_wait_for(name) for found in steps.values() for each in found
        ):
            text = f"signal {name} decides an approval, so it can neither start an execution nor come from a trigger"
            raise RequestInvalid(text, code="signal_unknown")
        readers = {plan: readers_of(found, name) for plan, found in steps.items()}
        if not (readers[required] if required else any(readers.values())):
            known = {
                each.display_name() for each in steps[required or next(iter(steps))] if each.type != APPROVAL
            }
            if is_update:
                text = f"the workflow has no update {name}; it has {format_names(sorted(known)) or 'none'}"
                raise RequestInvalid(text, code="handler_unknown")
            others = (
                f"it waits for {format_names(sorted(known))}" if known else "it has no `wait_signal` step"
            )
            raise RequestInvalid(
                f"the workflow never waits for signal {name}; {others}", code="signal_unknown"
            )
        return readers

    def approvers(self, x: Execution, attempt: Attempt) -> list[str]:
        """Return a waiting step's approvers, which may be encrypted. If empty, anyone who may send signals
        can decide.
        """
        return current_approvers(self.awaited_by(x, attempt), attempt.approvers, attempt.asked)

    def awaited_by(self, x: Execution, attempt: Attempt) -> SignalStep | None:
        """Return the definition's description of a waiting step."""
        return next((each for each in self.awaited(x.plan) or () if each.segment == attempt.segment), None)
