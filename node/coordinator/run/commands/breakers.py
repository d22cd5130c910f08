"""Commands for circuit breakers and the attempts that they block."""

from __future__ import annotations

from node.coordinator.operations import BreakerState, ForcedState
from node.coordinator.run.interventions.operator_actions import park_at_breaker, release_from_breaker
from node.coordinator.run.transition import Transition
from node.coordinator.state.commands import AuditDescription, Command, InternalCommand
from node.coordinator.state.effects import CommandResponse
from node.coordinator.state.executions.execution import AttemptKey, Stage
from node.coordinator.state.flow_control import breakers


class MoveBreaker(InternalCommand, frozen=True, tag=60):
    """Open, half-open or close a circuit breaker.

    This does nothing if the breaker is forced, or has changed since `since` (0 means that it was closed).
    """

    tenant: str
    step_type: str
    destination: str
    to: BreakerState
    since: float
    for_s: float
    reason: str

    def apply(self, t: Transition) -> CommandResponse:
        name = breakers.BreakerName(self.tenant, self.step_type, self.destination)
        row = t.state.breakers.rows.get(name.id)
        if (row.since if row is not None else 0.0) != self.since or (row is not None and row.forced):
            t.fx.breakers.append(name.id)
            return row
        return _put_breaker(
            t, name.id, breakers.row_after_transition(row, name, self.to, t.now, self.for_s, self.reason)
        )


class ForceBreaker(Command, frozen=True, tag=61):
    """Force a breaker open or closed until further notice. `auto` returns it to automatic control."""

    tenant: str
    step_type: str
    destination: str
    to: ForcedState
    by: str
    reason: str
    claimed_by: str = ""

    def apply(self, t: Transition) -> CommandResponse:
        name = breakers.BreakerName(self.tenant, self.step_type, self.destination)
        row = t.state.breakers.rows.get(name.id)
        row = breakers.row_after_override(row, name, self.to, t.now, self.by, self.reason, self.claimed_by)
        return _put_breaker(t, name.id, row)

    def audit_description(self) -> AuditDescription:
        return AuditDescription("forceBreaker", f"{self.step_type} {self.destination}", self.to)


class ParkAttempts(InternalCommand, frozen=True, tag=62):
    """Park attempts that were not dispatched because their breaker is open."""

    tenant_from = ("attempts", "execution")
    breaker: str
    attempts: list[AttemptKey]

    def apply(self, t: Transition) -> CommandResponse:
        for key in self.attempts:
            found = t.find(*key, ParkAttempts(self.breaker, [key]))
            if found is not None and found[3].stage == Stage.ACTIVE:
                park_at_breaker(t, *found, self.breaker)
        t.fx.parked.append(self.breaker)
        return None


class ReleaseAttempts(InternalCommand, frozen=True, tag=63):
    """Release attempts that a breaker blocks, oldest executions first. A `count` of 0 means the maximum per
    command.
    """

    tenant_from = ("breaker", "breaker")
    breaker: str
    count: int = 0

    def apply(self, t: Transition) -> CommandResponse:
        most = breakers.released_max
        release_from_breaker(t, self.breaker, min(self.count, most) if self.count > 0 else most)
        t.fx.released.append(self.breaker)
        return None


def _put_breaker(t: Transition, id: str, row: breakers.Breaker | None) -> CommandResponse:
    t.fx.breakers.append(id)
    if row is None:
        t.state.breakers.rows.drop(id)
    else:
        t.state.breakers.put(row, t.state.limits.breakers_max)
    return row
