"""Lets the audit routes reach the chain of any partition. Each partition has its own chain."""

from __future__ import annotations

from typing import Annotated

from msgspec.structs import replace

from node.api.call import Call
from node.api.responses.problems import ApiError
from node.api.shared.partitions import query_partitions
from node.authorization.caller import ANY_EPOCH, set_caller
from node.authorization.permissions import Permission, permits
from node.cluster.partitions.directory import DEFAULT, DEFAULT_PARTITION
from node.cluster.rpc.queries import LeaderCaller
from node.features.audit.log.queries import GetAuditStatus
from node.features.audit.log.status import PartitionAuditStatus
from node.identity.chain_signatures import audit_id_of
from node.schema.json_fields import Doc

ChainPartition = Annotated[
    str, Doc("The partition whose audit log to use. The default is the partition of the tenant.")
]


def sees_all_tenants(call: Call) -> bool:
    """Return whether the caller may read the records of all tenants. A role in one tenant is not enough."""
    return bool(call.caller.everywhere and permits(call.caller, Permission.AUDIT))


async def chain_leader(call: Call, partition: str, tenant: str | None) -> LeaderCaller:
    """Return the caller of the leader of `partition`, or else of the partition in which `tenant` lives.

    Raises `OutsideRegion` if the records must not reach this node, and `NotFound`, `ApiError` or `Unavailable`.
    """
    own = call.node.partition.name
    if not partition and tenant not in (None, call.caller.tenant):
        partition = call.node.partitions.directory.placement_of(tenant or "").partition
    if partition in ("", own):
        return call.node.call_leader
    # A tenant's calls that change shared data are recorded in `default`.
    if partition != DEFAULT_PARTITION and not sees_all_tenants(call):
        raise ApiError(
            "not_found", f"partition {partition[:80]!r} does not exist, or you may not read its records"
        )
    server = await call.server.routing.server_of(partition)
    set_caller(replace(call.caller, epoch=ANY_EPOCH))
    return server.node.call_leader


async def partition_statuses(call: Call) -> tuple[PartitionAuditStatus, ...]:
    """Return a summary of each partition's log. A summary contains no records, so it may leave its regions."""
    partitions = (DEFAULT, *call.node.partitions.directory.partitions.values())
    found, problems = await query_partitions(call, GetAuditStatus(True))
    cluster_id = str(call.node.facts()["cluster_id"])
    return tuple(
        PartitionAuditStatus(
            each.name,
            audit_id_of(cluster_id, each.number),
            status.records if (status := found.get(each.name)) else None,
            status.problems() if status else f"it did not respond: {problems.get(each.name)}",
        )
        for each in partitions
    )


def other_partitions(call: Call, partition: str, tenant: str | None) -> tuple[str, ...]:
    """Return the partitions whose records are missing from a list of all tenants' records."""
    if partition or tenant is not None:
        return ()
    names = (DEFAULT_PARTITION, *call.node.partitions.directory.partitions)
    return tuple(name for name in names if name != call.node.partition.name)
