"""The query that checks, before a move copies any row, whether the tenant fits into the target."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.coordinator.state.state import State
from node.errors import Conflict
from node.features.partitions.tenant_state.movers import movers_of

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class TenantSize(Struct, frozen=True, array_like=True):
    """A tenant's share of the limits that apply to a whole partition."""

    rows: dict[str, int]  # by table
    executions: int
    executions_in_memory: int
    bytes_in_memory: int


async def measure_tenant(state: State, tenant: str) -> TenantSize:
    """Count a tenant's executions, and its rows in the tables that have a limit."""
    rows: dict[str, int] = {}
    for name, mover in movers_of(state).items():
        for page in mover.pages(state, tenant) if mover.limit is not None else ():
            rows[name] = rows.get(name, 0) + len(page)
            await asyncio.sleep(0)
    (live, held), sleeping = state.tenants.get(tenant, (0, 0)), state.executions.sleeping
    asleep = sleeping.count_where(lambda group: group.tenant == tenant)
    return TenantSize(rows, live, live - asleep, held - sleeping.held_by_tenant[tenant])


class CheckTenantFits(Query[None], frozen=True):
    """Raises `Conflict` if a tenant of this size would exceed a limit of the partition."""

    method = "engine.tenant_fits"
    size: TenantSize

    async def execute(self, leader: Coordinator) -> None:
        state, settings, size = leader.state, leader.settings, self.size
        executions = state.executions
        demands = [
            ("executions_live_max", settings.executions_live_max, len(executions), size.executions),
            (
                "executions_in_memory_max",
                settings.executions_in_memory_max,
                len(executions.awake),
                size.executions_in_memory,
            ),
            (
                "state_bytes_max",
                settings.state_bytes_max,
                state.held - executions.sleeping.held,
                size.bytes_in_memory,
            ),
        ]
        for name, mover in movers_of(state).items():
            if (limit := mover.limit) is not None:
                demands.append(
                    (limit.name, limit.value(state), len(mover.table.of(state)), size.rows.get(name, 0))
                )
        for limit_name, allowed, used, needed in demands:
            if needed and used + needed > allowed:
                raise Conflict(
                    f"the tenant does not fit into the target: it needs {needed} of the limit {limit_name}, and "
                    f"{used} of {allowed} are in use; choose another partition"
                )
