"""The requests to the leader of `default` that start, abandon and list moves."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from node.cluster.partitions.directory import DEFAULT_PARTITION, UNPLACED, TenantPlacement
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.state.state import State
from node.errors import Conflict
from node.features.partitions.directory.state import PLACEMENTS
from node.features.partitions.moves.state import MOVES, AbandonMove, MoveRecord, RequestMove
from node.features.partitions.recovery.queries import awaiting_backup
from node.schema.pages import Page

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class TenantRecord(Struct, frozen=True, array_like=True):
    """The rows of one tenant in the partition `default`."""

    name: str
    placement: TenantPlacement
    move: MoveRecord | None
    awaits_backup: bool = False  # a requested move was not started


def _record_of(state: State, name: str) -> TenantRecord:
    return TenantRecord(name, PLACEMENTS.of(state).get(name, UNPLACED), MOVES.of(state).get(name))


class GetTenant(Query[TenantRecord], frozen=True, tag=1):
    """Returns the partition and the last move of a tenant."""

    method = "engine.tenant_moves"
    allowed_callers = "any node"
    name: str

    async def execute(self, leader: Coordinator) -> TenantRecord:
        return _record_of(leader.state, self.name)


class ListTenants(Query[Page[TenantRecord]], frozen=True, tag=2):
    """Lists the tenants that are outside `default` or are moving, by name."""

    method = "engine.tenant_moves"
    allowed_callers = "any node"
    limit: int
    cursor: str | None

    async def execute(self, leader: Coordinator) -> Page[TenantRecord]:
        listed = (
            name
            for name, each in PLACEMENTS.of(leader.state).items()
            if name > (self.cursor or "") and (each.target or each.partition != DEFAULT_PARTITION)
        )
        names = heapq.nsmallest(self.limit + 1, listed)
        records = [_record_of(leader.state, name) for name in names[: self.limit]]
        return Page(records, records[-1].name if records and len(names) > self.limit else None)


class RequestMoveMutation(Mutation[TenantRecord], frozen=True, tag=541):
    """Starts a move, unless a backup delays it. Raises `NotFound`, `Conflict` or `Overloaded`."""

    allowed_callers = "any node"
    name: str
    target: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> TenantRecord:
        record = _record_of(leader.state, self.name)
        ends = {record.placement.partition, self.target}
        if len(ends) > 1 and not record.placement.target and ends & awaiting_backup(leader):
            return replace(record, awaits_backup=True)
        await leader.commands.propose(RequestMove(self.name, self.target))
        return _record_of(leader.state, self.name)


class AbandonMoveMutation(Mutation[TenantRecord], frozen=True, tag=542):
    """Asks the source to give up a move. Raises `Conflict`."""

    allowed_callers = "any node"
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> TenantRecord:
        try:
            await leader.commands.propose(AbandonMove(self.name))
        except Conflict:
            if not in_doubt:
                raise
        return _record_of(leader.state, self.name)
