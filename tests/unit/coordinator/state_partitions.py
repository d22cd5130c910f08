"""Which homes a command writes to: the cluster, a tenant, or a slice (of executions and keys)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from node.coordinator.state.audit.audit_records import CLUSTER
from node.coordinator.state.resources.payloads import PAYLOADS
from node.coordinator.state.state import State
from node.coordinator.state.tables import Rows, Table
from node.features import schema

CROSS_PARTITION_COMMANDS: Final = {
    "Completed",  # what an attempt has used is summed by tenant
    "PutKv",  # revisions are counted for all tenants
    "DeleteKv",
}
"""Commands that write to two homes. Each needs a way of its own before the state can be split: the list only gets
shorter. `plans.Machine` compares it with what every command of the tests does."""


@contextmanager
def track_written_partitions(state: State) -> Iterator[set[str]]:
    """The homes in which something has changed when the block ends."""
    homes: set[str] = set()
    tables = [
        (table, table.of(state))
        for table in schema().tables
        if isinstance(table, Table) and (table.at or table.name in state.more)
    ]
    before: list[tuple[Rows[Any, Any], dict[Any, None]]] = [(rows, rows.changed) for _, rows in tables]
    executions, state.changed = state.changed, {}
    for rows, _ in before:
        rows.changed = {}
    yield homes
    for table, rows in tables:
        if table is PAYLOADS:  # wheels are the cluster's own
            owners = [rows[key].tenant if key in rows else None for key in rows.changed]
            homes.update("cluster" if owner == CLUSTER else table.home for owner in owners)
        elif any(key in rows for key in rows.changed) or (rows.changed and table.home != "slice"):
            homes.add(table.home)  # what has expired goes with any command
    if state.changed:
        homes.add("slice")
    for rows, earlier in before:
        rows.changed = earlier | rows.changed
    state.changed = executions | state.changed
