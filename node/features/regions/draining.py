"""How far the drain of a region is."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from node.coordinator.state.regions import members_in

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


class DrainView(Struct, frozen=True, array_like=True):
    """A region's drain. Times are Unix seconds."""

    region: str
    draining: bool
    since: float | None = None
    by: str = ""
    drained: bool = False  # draining, it does not lead, and no task is left
    leads: bool = False
    tasks_left: int | None = None  # None: nobody leads, so nobody counts
    steps_waiting: int | None = None  # that may run nowhere else, and wait for `undrain`
    detail: str = ""  # all that, in words


def drain_view(node: Coordinator, region: str) -> DrainView:
    """As this node knows it."""
    row = node.state.regions.drained.get(region)
    if row is None:
        return DrainView(region, False)
    if not node.is_leading:
        return DrainView(region, True, row.since, row.by)
    there = {member.id for member in members_in(node.members(), region)}
    workers = [worker for id, worker in node.leader.scheduler.workers.items() if id in there]
    leads = any(worker.is_near for worker in workers)
    left = sum(len(worker.running) + len(worker.reserved) for worker in workers)
    return DrainView(region, True, row.since, row.by, not leads and not left, leads, left, 0)
