"""Finds the tenant of the records that features store in `history.db`, such as the log of a schedule."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence

from node.coordinator.coordinator import Coordinator
from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.store import tenant_history


async def record_pages(coordinator: Coordinator) -> AsyncIterator[list[FeatureRecord]]:
    """Yield the stored records of all tenants."""
    after = ("", 0)
    while page := await coordinator.stores.query_history(tenant_history.records_after, after):
        yield page
        after = page[-1].owner, page[-1].line


async def tenants_of_records(coordinator: Coordinator, records: Sequence[FeatureRecord]) -> dict[str, str]:
    """Return the tenant of each owner that still exists. An owner is a row of a table, or `KIND/EXECUTION_ID`."""
    tenants, ids = {}, {}
    for owner in {record.owner for record in records}:
        found = (rows.tenant_of_records(owner) for rows in coordinator.state.more.values())
        if tenant := next(filter(None, found), None):
            tenants[owner] = tenant
        else:
            ids[owner] = owner.partition("/")[2]
    known = await coordinator.stores.tenants_of(coordinator.state, list(ids.values())) if ids else {}
    return tenants | {owner: known[id] for owner, id in ids.items() if id in known}
