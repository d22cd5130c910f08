"""The leader requests that review and end the pause of a restored or recovered partition."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.cluster.rpc.queries import Mutation, Query
from node.errors import Conflict
from node.features.backup.next_writes import PendingWrites, pending_writes_of
from node.features.backup.state import ResumeCluster
from node.features.triggers.runs.after_restore import PendingPeriod, pending_period_of, schedule_keys
from node.schema.json_fields import Timestamp
from node.schema.pages import Page

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

_EXAMINED_MAX: Final = 20_000  # executions for one page, in about a second
_SLICE: Final = 200


class PausedPartition(Struct, frozen=True):
    """A paused partition. `since` is the time of its last change before the restore or recovery."""

    name: str
    since: Timestamp


class GetPause(Query[float | None], frozen=True):
    """Returns the time of the restored state if the partition is paused, and otherwise None."""

    method = "engine.cluster_pause"
    allowed_callers = "any node"
    is_cross_region = True

    async def execute(self, leader: Coordinator) -> float | None:
        pause = leader.state.pause.get(1)
        return None if pause is None else pause.since


class ListPendingWrites(Query[Page[PendingWrites]], frozen=True):
    """Lists the executions with a number above `after` that will send a write when the pause ends."""

    method = "engine.pending_writes"
    allowed_callers = "any node"
    is_cross_region = True
    limit: int
    after: int

    async def execute(self, leader: Coordinator) -> Page[PendingWrites]:
        state, items = leader.state, list[PendingWrites]()
        for count, x in enumerate(state.executions.select(beyond=self.after) if state.pause else (), 1):
            if state.tenant_homes.serves(x.tenant) and (found := pending_writes_of(state, x)):
                items.append(found)
            if len(items) == self.limit or count == _EXAMINED_MAX:
                return Page(items, str(x.number))
            if not count % _SLICE:
                await asyncio.sleep(0)
        return Page(items, None)


class ListPendingPeriods(Query[Page[PendingPeriod]], frozen=True):
    """Lists the schedules after the cursor that will cover a period which the old cluster may have covered."""

    method = "engine.pending_periods"
    allowed_callers = "any node"
    is_cross_region = True
    limit: int
    cursor: str

    async def execute(self, leader: Coordinator) -> Page[PendingPeriod]:
        state, now, items = leader.state, leader.consensus_wall_time(), list[PendingPeriod]()
        after = self.cursor.partition("/")[::2]
        for count, key in enumerate(schedule_keys(state) if state.pause else (), 1):
            if key <= after or not state.tenant_homes.serves(key[0]):
                continue
            if found := pending_period_of(state, key, now):
                items.append(found)
            if len(items) == self.limit:
                return Page(items, "/".join(key))
            if not count % _SLICE:
                await asyncio.sleep(0)
        return Page(items, None)


class ResumeClusterMutation(Mutation[None], frozen=True, tag=677):
    """Ends the pause. It does nothing if the partition is not paused."""

    allowed_callers = "any node"
    skipped: tuple[tuple[str, str, float], ...] = ()

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        with suppress(Conflict):
            await leader.commands.propose(ResumeCluster(self.skipped))
