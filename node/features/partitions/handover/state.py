"""The commands that settle the attempts that a move has handed over. See node/coordinator/run/handover.py."""

from __future__ import annotations

from node.coordinator.run.handover import AttemptOutcome, apply_outcome
from node.coordinator.run.transition import Transition
from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import InternalCommand
from node.coordinator.state.executions.execution import AttemptKey


class ApplyRelayedOutcomes(InternalCommand, frozen=True, tag=560):
    """Apply the outcomes that the target of a move still waits for, and ignore the others."""

    tenant: str
    epoch: int
    outcomes: list[AttemptOutcome]

    def apply(self, t: Transition) -> None:
        home = t.state.tenant_homes.get(self.tenant)
        for each in self.outcomes if home is not None and home.arrived_in == self.epoch else ():
            row = t.state.handed.find(self.tenant, (each.id, each.segment, each.path, each.attempt))
            if row is not None:
                t.state.handed.remove(row)
                apply_outcome(t, each)


class ForgetRelayedOutcomes(InternalCommand, frozen=True, tag=561):
    """Delete the source's outcomes that the target has committed."""

    is_part_of_move = True
    tenant: str
    epoch: int
    keys: list[AttemptKey]

    def apply(self, at: ApplyContext) -> None:
        home = at.state.tenant_homes.get(self.tenant)
        for key in (
            self.keys if home is not None and (home.phase, home.epoch) == ("released", self.epoch) else ()
        ):
            if (row := at.state.handed.find(self.tenant, key)) is not None:
                at.state.handed.remove(row)
