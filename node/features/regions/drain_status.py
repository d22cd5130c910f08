"""Reports the progress of a region's drain."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from msgspec import Struct

from node.features.regions.rows import RegionTables, members_in
from node.features.regions.scheduling.placer import region_placer
from node.json_fields import Count, Doc, Timestamp, schema_name

if TYPE_CHECKING:
    from node.coordinator.interface.leader import Coordinator


@schema_name("RegionDrain")
class RegionDrainView(Struct, frozen=True, array_like=True):
    """A region's drain. Times are Unix seconds."""

    region: str
    draining: bool
    since: Timestamp | None = None
    by: str = ""
    drained: Annotated[bool, Doc("It does not lead, and no task is left there.")] = False
    leads: bool = False
    tasks_left: Annotated[Count | None, Doc("null, as below: nobody counts.")] = None
    steps_waiting: Annotated[Count | None, Doc("That may run nowhere else.")] = None
    detail: Annotated[str, Doc("The same in words.")] = ""


def drain_view(node: Coordinator, region: str) -> RegionDrainView:
    """Return the progress of a region's drain, as far as this node knows it."""
    row = RegionTables(node.state).drained.get(region)
    if row is None:
        return RegionDrainView(region, False)
    if not node.is_leading:
        return RegionDrainView(
            region, True, row.since, row.by, detail="nobody who leads has told how far it is"
        )
    leader = node.leader
    region_nodes = {member.id for member in members_in(node.cluster.members(), region)}
    leads = region_placer(leader.placement).latencies.region == region
    workers = [worker for id, worker in leader.scheduler.workers.items() if id in region_nodes]
    left = sum(len(worker.running) for worker in workers)
    is_counted = leader.recovery.takeover is None or not leader.recovery.takeover.awaited & region_nodes
    waiting = region_placer(leader.placement).waiting_for(region)
    details = [
        "the leader is still there" if leads else "the leader is elsewhere",
        f"{_count(left, 'task')} left"
        if is_counted
        else "its nodes have yet to tell the new leader their tasks",
    ]
    if waiting:
        details.append(f"{_count(waiting, 'step')} that can run nowhere else will wait until it is undrained")
    is_done = is_counted and not leads and not left
    return RegionDrainView(region, True, row.since, row.by, is_done, leads, left, waiting, "; ".join(details))


def _count(number: int, noun: str) -> str:
    return f"{number or 'no'} {noun}{'s' * (number > 1)}"
