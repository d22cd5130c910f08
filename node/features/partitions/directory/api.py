"""The routes that list, create and delete partitions."""

from __future__ import annotations

import asyncio
import contextlib
import re
from typing import Annotated, Final

from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import UPDATE_PROBLEMS
from node.api.responses.problems import invalid_value
from node.api.router import Route
from node.authorization.permissions import Permission
from node.cluster.partitions.calls import CLOSE_AUDIT_LOG
from node.cluster.partitions.directory import DEFAULT, Partition, Survival
from node.errors import Conflict, ThaiyyalError, Unavailable
from node.features.partitions.directory.queries import (
    CreatePartitionMutation,
    DeletePartitionMutation,
)
from node.features.partitions.directory.responses import PartitionView, view_of
from node.features.partitions.placement.health import fetch_health
from node.schema.json_fields import Doc, Envelope

TAG: Final = "cluster"

_NAME: Final = re.compile(r"[a-z0-9]+(-[a-z0-9]+)*", re.ASCII)
partition_name_chars_max: Final = 40
_CLOSE_AUDIT_LOG_S: Final = 20.0
_REFRESH_S: Final = 1.0


class PartitionBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The body of `POST /v1/cluster/partitions`."""

    name: str
    home: str = ""
    within: Annotated[tuple[str, ...], Meta(max_length=16)] = ()
    survive: Survival = "node"


Partitions = Annotated[list[PartitionView], Envelope("Partitions", "partitions")]


@Route("GET /v1/cluster/partitions", "listPartitions", Permission.CLUSTER, problems=(503,))
async def list_partitions(call: Call) -> Partitions:
    """List the partitions with their leaders, voters and fault tolerance. `default` is first.

    The list is also available while `default` has no leader.
    """
    with contextlib.suppress(Unavailable, TimeoutError):  # The node's own copy is used instead.
        async with asyncio.timeout(_REFRESH_S):
            await call.node.partitions.refresh()
    listed = sorted(call.node.partitions.directory.partitions.values(), key=lambda each: each.name)
    return await asyncio.gather(*(_view(call, each) for each in (DEFAULT, *listed)))


@Route(
    "POST /v1/cluster/partitions",
    "createPartition",
    Permission.CLUSTER_ADMIN,
    statuses=(201,),
    problems=UPDATE_PROBLEMS,
)
async def create_partition(call: Call, body: PartitionBody) -> PartitionView:
    """Create a partition."""
    if len(body.name) > partition_name_chars_max or not _NAME.fullmatch(body.name):
        text = f"use 1 to {partition_name_chars_max} lowercase letters and digits, with hyphens between them"
        raise invalid_value("name", text)
    wanted = Partition(0, body.name, body.home, tuple(sorted(set(body.within))), body.survive)
    created = await call.call_leader(CreatePartitionMutation(wanted))
    with contextlib.suppress(Unavailable):  # That error would claim that nothing has changed.
        await call.node.partitions.refresh()
    return await _view(call, created)


@Route(
    "DELETE /v1/cluster/partitions/{name}",
    "deletePartition",
    Permission.CLUSTER_ADMIN,
    problems=UPDATE_PROBLEMS,
)
async def delete_partition(
    call: Call,
    *,
    force: Annotated[bool, Doc("1 deletes the partition even if its audit log cannot be closed.")] = False,
) -> None:
    """Delete a partition that has no tenants.

    Its audit log is first finalized, and archived if there is an archive. The audit record of the deletion has the
    number and hash of its last record.
    """
    name = call.parameters["name"]
    await call.call_leader(DeletePartitionMutation(name, await _close_audit_log(call, name, force=force)))


async def _close_audit_log(call: Call, name: str, *, force: bool) -> str:
    """Return a description of the end of a partition's audit log. Raises `Conflict`."""
    partitions = call.node.partitions
    await partitions.refresh()
    directory, default = partitions.directory, partitions.default_context()
    is_used = any(name in (each.partition, each.source, each.target) for each in directory.tenants.values())
    if is_used or name not in directory.partitions:
        return "its audit log was not closed"  # The command refuses the deletion.
    try:
        head = await default.partition_calls.call(name, CLOSE_AUDIT_LOG, b"", timeout_s=_CLOSE_AUDIT_LOG_S)
    except ThaiyyalError as error:
        if force:
            return f"its audit log was not closed: {error.message}"
        raise Conflict(
            f"partition {name} was not deleted, because its audit log could not be closed ({error.message}). Try "
            "again, or delete it with --force, which loses the records that are not archived"
        ) from None
    return head.decode(errors="replace")


async def _view(call: Call, partition: Partition) -> PartitionView:
    partitions = call.node.partitions
    health = await fetch_health(partitions.default_context(), partition)
    return view_of(partition, health, partitions.directory)
