"""The routes that list, create and delete partitions."""

from __future__ import annotations

import re
from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.responses.problems import invalid_value
from node.api.router import Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.cluster.partitions.directory import DEFAULT, Partition, Survival
from node.feature_levels import LEVEL_0_23
from node.features.partitions.directory.queries import (
    CreatePartitionMutation,
    DeletePartitionMutation,
)
from node.json_fields import Envelope, schema_name

TAG: Final = "cluster"

_NAME: Final = re.compile(r"[a-z0-9]+(-[a-z0-9]+)*", re.ASCII)
partition_name_chars_max: Final = 40


class PartitionBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/cluster/partitions`."""

    name: str
    home: str = ""
    within: Annotated[tuple[str, ...], Meta(max_length=16)] = ()
    survive: Survival = "node"


@schema_name("Partition")
class PartitionView(Struct, frozen=True):
    """A partition: one Raft group, and the tenants that it serves."""

    name: str
    home: str
    within: tuple[str, ...]
    survive: Survival


Partitions = Annotated[list[PartitionView], Envelope("Partitions", "partitions")]


@Route("GET /v1/cluster/partitions", "listPartitions", Permission.CLUSTER, problems=(503,))
async def list_partitions(call: Call) -> Partitions:
    """List the partitions."""
    await call.node.partitions.refresh()
    return [_view(each) for each in (DEFAULT, *call.node.partitions.directory.partitions.values())]


@Route(
    "POST /v1/cluster/partitions",
    "createPartition",
    Permission.CLUSTER_ADMIN,
    statuses=(201,),
    problems=UPDATE_PROBLEMS,
)
async def create_partition(call: Call, body: PartitionBody) -> PartitionView:
    """Create a partition."""
    call.check_level(LEVEL_0_23, "partitions")
    if len(body.name) > partition_name_chars_max or not _NAME.fullmatch(body.name):
        text = f"use 1 to {partition_name_chars_max} lowercase letters and digits, with hyphens between them"
        raise invalid_value("name", text)
    wanted = Partition(0, body.name, body.home, tuple(sorted(set(body.within))), body.survive)
    created = await call.call_leader(CreatePartitionMutation(wanted))
    await call.node.partitions.refresh()
    return _view(created)


@Route(
    "DELETE /v1/cluster/partitions/{name}",
    "deletePartition",
    Permission.CLUSTER_ADMIN,
    problems=UPDATE_PROBLEMS,
)
async def delete_partition(call: Call) -> None:
    """Delete a partition that has no tenants."""
    call.check_level(LEVEL_0_23, "partitions")
    await call.call_leader(DeletePartitionMutation(call.parameters["name"]))


def _view(partition: Partition) -> PartitionView:
    return PartitionView(partition.name, partition.home, partition.within, partition.survive)
