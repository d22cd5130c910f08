"""The request with which the source of a move reports on the attempts that still ran there."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from node.cluster.rpc.queries import Query
from node.coordinator.leader.tenant_handover import StopOrder
from node.coordinator.run.handover import decode_outcome
from node.coordinator.state.executions.execution import AttemptKey
from node.errors import Conflict
from node.features.partitions.handover.state import ApplyRelayedOutcomes
from node.values.fields import Plain

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class RelayOutcomes(Query[list[tuple[AttemptKey, StopOrder]]], frozen=True):
    """Commits outcomes at the target, and returns the attempts that the source must end. It is safe to repeat."""

    method = "engine.relay_outcomes"
    tenant: str
    epoch: int
    outcomes: list[Plain]  # encoded commands, whose values are already encrypted

    async def execute(self, leader: Coordinator) -> list[tuple[AttemptKey, StopOrder]]:
        home = leader.state.tenant_homes.get(self.tenant)
        if home is None or home.arrived_in < self.epoch:
            raise Conflict(f"the tenant {self.tenant} has not arrived in this partition")
        if home.arrived_in > self.epoch or not home.is_served:
            return []  # It has moved on, which it does only after all outcomes have arrived.
        if self.outcomes:
            try:
                command = ApplyRelayedOutcomes(
                    self.tenant, self.epoch, list(map(decode_outcome, self.outcomes))
                )
            except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
                raise Conflict(f"another partition sent a malformed result: {error}") from None
            await leader.commands.propose(command, size=sum(map(len, self.outcomes)))
        handover = leader.leader.handover
        keys = leader.state.handed.by_tenant.get(self.tenant, ())
        return [(key, order) for key in keys if (order := handover.stop_order(key)) is not None]
