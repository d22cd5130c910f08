"""The JSON form of a partition, which combines its settings with its leader's report."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct

from node.cluster.partitions.directory import Directory, Partition, Survival
from node.features.partitions.placement.health import PartitionHealth
from node.schema.json_fields import Count, Doc, schema_name


class PartitionVoter(Struct, frozen=True):
    """One voter of a partition."""

    id: str
    region: Annotated[str, Doc("Empty if the node has no region.")]
    live: Annotated[bool, Doc("Whether the node is up and has caught up.")]
    witness: bool


@schema_name("Partition")
class PartitionView(Struct, frozen=True, kw_only=True):
    """A partition: one Raft group, and the tenants that it serves.

    If its leader does not respond, `problem` says why, and the fields that only a leader knows are null.
    """

    name: str
    home: Annotated[str | None, Doc("The preferred region of the leader.")]
    within: Annotated[tuple[str, ...], Doc("The only regions that may have the data. Empty means all.")]
    survive: Annotated[Survival, Doc("The largest loss that the partition is meant to survive.")]
    leader_id: str | None = None
    leader_region: str | None = None
    voters: tuple[PartitionVoter, ...] = ()
    survives: Annotated[
        Literal["region", "node", "nothing"] | None, Doc("The largest loss that the live voters survive now.")
    ] = None
    does_not_survive: Annotated[
        str | None, Doc("A sentence about the loss that would stop the partition.")
    ] = None
    as_requested: Annotated[bool, Doc("Whether `survives` meets `survive`.")] = False
    commit_ms: float | None = None
    tenants: Annotated[
        Count | None,
        Doc("The number of tenants. In `default`, those with workflows or live executions count."),
    ] = None
    executions_live: Count | None = None
    next: Annotated[str, Doc("The change to the voters that is running or blocked, if any.")] = ""
    problem: str | None = None


def view_of(partition: Partition, health: PartitionHealth, directory: Directory) -> PartitionView:
    """Return the view of a partition."""
    placed = sum(each.partition == partition.name for each in directory.tenants.values())
    responds = not health.problem
    return PartitionView(
        name=partition.name,
        home=partition.home or None,
        within=partition.within,
        survive=partition.survive,
        leader_id=health.leader_id or None,
        leader_region=health.leader_region or None,
        voters=tuple(
            PartitionVoter(each.id, each.region, each.is_live, each.is_witness) for each in health.voters
        ),
        survives=health.survives if responds else None,
        does_not_survive=health.does_not_survive or None,
        as_requested=health.is_as_requested,
        commit_ms=round(health.commit_s * 1000, 1) if responds else None,
        tenants=placed if partition.number else health.active_tenants if responds else None,
        executions_live=health.executions_live if responds else None,
        next=health.next,
        problem=health.problem or None,
    )
