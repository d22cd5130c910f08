"""Reports the progress of a region's drain."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

from msgspec import Struct

from node.features.regions.rows import RegionTables, members_in
from node.features.regions.scheduling.placer import region_placer
from node.schema.json_fields import Count, Doc, Timestamp, schema_name

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator


@schema_name("RegionDrain")
class RegionDrainView(Struct, frozen=True, array_like=True):
    """A region's drain. Times are Unix seconds."""

    region: str
    draining: bool
    since: Timestamp | None = None
    by: str = ""
    drained: Annotated[
        bool, Doc("Whether the drain is complete: the region has neither the leader nor any tasks.")
    ] = False
    leads: bool = False
    tasks_left: Annotated[
        Count | None,
        Doc(
            "The number of tasks still running in the region. This count and the next are null if they are "
            "unavailable."
        ),
    ] = None
    steps_waiting: Annotated[
        Count | None, Doc("The number of waiting steps that can run only in this region.")
    ] = None
    detail: Annotated[str, Doc("A human-readable summary.")] = ""


def drain_view(node: Coordinator, region: str) -> RegionDrainView:
    """Return the progress of a region's drain, as far as this node knows it."""
    row = RegionTables(node.state).drained.get(region)
    if row is None:
        return RegionDrainView(region, False)
    if not node.is_leading:
        return RegionDrainView(region, True, row.since, row.by, detail="no leader has reported the progress")
    leader = node.leader
    region_nodes = {member.id for member in members_in(node.cluster.members(), region)}
    leads = region_placer(leader.placement).latencies.region == region
    workers = [worker for id, worker in leader.scheduler.workers.items() if id in region_nodes]
    left = sum(len(worker.running) for worker in workers)
    is_counted = leader.recovery.takeover is None or not leader.recovery.takeover.awaited & region_nodes
    waiting = region_placer(leader.placement).waiting_for(region)
    details = [
        "the leader is still in this region" if leads else "the leader is in another region",
        f"{_count(left, 'task')} left"
        if is_counted
        else "its nodes have not reported their tasks to the new leader yet",
    ]
    if waiting:
        details.append(
            f"{_count(waiting, 'step')} that can run only in this region will wait until it is undrained"
        )
    is_done = is_counted and not leads and not left
    return RegionDrainView(region, True, row.since, row.by, is_done, leads, left, waiting, "; ".join(details))


def _count(number: int, noun: str) -> str:
    return f"{number or 'no'} {noun}{'s' * (number > 1)}"
