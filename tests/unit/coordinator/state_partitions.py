"""Tracks the state partitions (`Table.home`) that a command writes to.

A partition is the cluster, a tenant, or a slice of executions and keys.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.resources.payloads import PAYLOADS
from node.coordinator.state.state import State
from node.coordinator.state.tables import Table
from node.features import schema

CROSS_PARTITION_COMMANDS: Final = {
    "Completed",  # an attempt's usage is summed per tenant
    "PutKv",  # all tenants share one revision counter
    "DeleteKv",
}
"""Commands that write to two partitions.

Each needs special handling before the state can be sharded, so this list must not grow. `plans.Machine` checks the
commands of the tests against it.
"""


@contextmanager
def track_written_partitions(state: State) -> Iterator[set[str]]:
    """Yield a set that, after the block ends, holds the partitions that changed."""
    homes: set[str] = set()
    tables = [
        (table, table.of(state))
        for table in schema().tables
        if isinstance(table, Table) and (table.at or table.name in state.more)
    ]
    logs: list[dict[Any, Any]] = [state.changed, *(rows.changed for _, rows in tables)]
    before = [dict(log) for log in logs]
    for log in logs:
        log.clear()  # A move may be watching these objects.
    yield homes
    for table, rows in tables:
        if table is PAYLOADS:  # wheels belong to the cluster
            owners = [rows[key].tenant if key in rows else None for key in rows.changed]
            homes.update("cluster" if owner == CLUSTER else table.home for owner in owners)
        elif any(key in rows for key in rows.changed) or (rows.changed and table.home != "slice"):
            homes.add(table.home)  # any command may delete expired rows
    if state.changed:
        homes.add("slice")
    for log, earlier in zip(logs, before, strict=True):
        merged = earlier | log
        log.clear()
        log.update(merged)
