"""Sends a moving tenant's step logs to its new partition, and finds the logs that a departed tenant has left."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

import msgspec

from node.cluster.partitions.calls import PartitionCalls
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store import tenant_history
from node.features.executions.step_logs.backup import COVERAGE, LINES
from node.features.executions.step_logs.gaps import coverage_for
from node.features.executions.step_logs.lines import RECEIVE, MovedStepLogs, execution_of

_CALL_TIMEOUT_S: Final = 15.0
_LAST_LINES_S: Final = 1.0
"""The time for the last lines of the tenant's tasks to reach the leader."""


async def send_logs(
    leader: Coordinator,
    frames: AsyncIterator[tuple[str, list[Any]]],
    calls: PartitionCalls,
    tenant: str,
    target: str,
) -> None:
    """Send the tenant's part of the frames of a backup. The target ignores the lines that it already has."""
    await leader.history_transfer.wait_stored(leader.replica.applied_index)
    has_history = await leader.stores.query_history(tenant_history.numbers_after, tenant, 0)
    if not has_history and tenant not in leader.state.tenants:
        return
    await asyncio.sleep(_LAST_LINES_S)
    async for table, rows in frames:
        if table == COVERAGE:
            coverage = coverage_for(rows[0], tenant)
            moved = MovedStepLogs(tenant, covered=(coverage.since, coverage.deleted_until))
        elif table == LINES:
            tenants = await _tenants_of(leader, [line.execution_id for line in rows])
            moved = MovedStepLogs(tenant, [line for line in rows if tenants.get(line.execution_id) == tenant])
        else:
            tenants = await _tenants_of(leader, rows)
            moved = MovedStepLogs(tenant, reclassified=[id for id in rows if tenants.get(id) == tenant])
        if moved != MovedStepLogs(tenant):
            await calls.call(target, RECEIVE, msgspec.msgpack.encode(moved), timeout_s=_CALL_TIMEOUT_S)


async def without_execution(coordinator: Coordinator, keys: Sequence[str]) -> list[str]:
    """Return the keys of the logs whose execution is neither live nor in the history. Nobody can read those logs."""
    known = await _tenants_of(coordinator, keys)
    if unknown := [key for key in keys if key not in known]:
        await coordinator.commands.read_barrier()  # Lines can arrive before this replica has their execution.
        known = await _tenants_of(coordinator, unknown)
    return [key for key in unknown if key not in known]


async def _tenants_of(coordinator: Coordinator, keys: Sequence[str]) -> dict[str, str]:
    ids = {key: execution_of(key) for key in keys}
    tenants = await coordinator.stores.tenants_of(coordinator.state, list(set(ids.values())))
    return {key: tenants[id] for key, id in ids.items() if id in tenants}
