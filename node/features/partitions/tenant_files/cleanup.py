"""Deletes rows of moved tenants from one replica's `history.db`. Every function is safe to cancel and to repeat."""

from __future__ import annotations

from functools import partial

from node.coordinator.coordinator import Coordinator
from node.coordinator.state.store import tenant_history
from node.features.partitions.tenant_files.records import record_pages, tenants_of_records


async def delete_executions(coordinator: Coordinator, tenant: str, up_to: int) -> None:
    """Delete a tenant's ended executions up to a number. Higher numbers belong to a later stay of the tenant."""
    stores = coordinator.stores
    while page := await stores.query_history(tenant_history.numbers_after, tenant, 0):
        if page[0] > up_to:
            return
        numbers = [number for number in page if number <= up_to]
        await stores.change_history(partial(tenant_history.delete_executions, numbers=numbers))


async def delete_leftovers(coordinator: Coordinator, up_to: dict[str, int]) -> None:
    """Delete the records, recordings, tags and plans that belong to no execution or row of a remaining tenant.

    They do not name their tenant. `up_to` has the last number of each purged tenant. No tenant with lower numbers may
    be incoming, because its data arrives in any order.
    """
    stores, number = coordinator.stores, 0
    await stores.delete_dead_recordings(coordinator.state, max(up_to.values()))
    delete = partial(tenant_history.delete_unused_recordings, up_to=max(up_to.values()))
    while number := await stores.change_history(partial(delete, after=number)):
        pass
    tag = None
    while tag := await stores.change_history(partial(tenant_history.delete_unused_tags, after=tag)):
        pass
    await _delete_records(coordinator, up_to)
    await _delete_plans(coordinator)


async def _delete_records(coordinator: Coordinator, up_to: dict[str, int]) -> None:
    """Delete the records of the purged tenants, and those from before the purge whose owner no longer exists."""
    async for page in record_pages(coordinator):
        tenants, newest = await tenants_of_records(coordinator, page), max(up_to.values())
        keys = [
            (record.owner, record.line)
            for record in page
            if record.number <= (up_to.get(tenants[record.owner], -1) if record.owner in tenants else newest)
        ]
        if keys:
            await coordinator.stores.change_history(partial(tenant_history.delete_records, keys=keys))


async def _delete_plans(coordinator: Coordinator) -> None:
    """Delete the plans that no stored execution uses. Executions that end during the scan write theirs again."""
    stores, started_at = coordinator.stores, coordinator.state.now
    stores.forget_written_plans()
    await coordinator.history_transfer.wait_stored(coordinator.replica.applied_index)
    used, number = set[bytes](), -1
    while number:
        number, plans = await stores.query_history(tenant_history.plans_after, number)
        used |= plans
    delete, name = partial(tenant_history.delete_plans, used=used, before=started_at), b""
    while name := await stores.change_history(partial(delete, after=name)):
        pass


async def expire_arrived(coordinator: Coordinator, first: int, last: int) -> None:
    """Delete the expired history that has arrived with a tenant, under the numbers `first` to `last`.

    Retention goes through the history in order of numbers, and would reach these rows up to one period late.
    """
    stores, after = coordinator.stores, first - 1
    before = coordinator.state.now - coordinator.settings.history_keep_s
    while page := await stores.query_history(tenant_history.ended_before, after, last, before):
        exemptions = stores.all_exemptions()
        if numbers := [number for number, id, workflow in page if not exemptions.has(id, workflow)]:
            await stores.change_history(partial(tenant_history.delete_executions, numbers=numbers))
        after = page[-1][0]
    if not stores.all_exemptions():  # A legal hold also covers the records of who has read an execution.
        while await stores.change_history(
            partial(tenant_history.delete_old_records, number=first, before=before)
        ):
            pass
