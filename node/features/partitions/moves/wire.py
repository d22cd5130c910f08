"""The requests that the leader of any partition serves for tenant moves. All of them are safe to repeat."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.cluster.partitions.calls import PartitionCalls
from node.cluster.rpc.wire import decoded, encode
from node.features.partitions.moves.state import Departure

COMMIT: Final = "partitions.move_commit"
"""Commits a list of commands, and returns the result of the last one."""
INSPECT: Final = "partitions.move_inspect"
"""Takes a `MoveRequest`, and returns an `Inspection`."""
RECOVER: Final = "partitions.move_recover"
"""Takes a `MoveRequest`, and resumes the closed tenant without the target's refusal."""


class MoveRequest(Struct, frozen=True, array_like=True):
    """Names a tenant, and optionally an attempt to move it."""

    tenant: str = ""
    epoch: int = 0
    checks_voters: bool = False


class Inspection(Struct, frozen=True, array_like=True):
    """The status of a partition that has a quorum, and of one tenant's departure from it."""

    now: float  # cluster time
    storage_problem: str
    missing_voters: str
    departure: Departure | None
    remaining_items: int | None
    is_paused: bool = False  # after a restore or recovery


async def inspect(
    calls: PartitionCalls, partition: str, tenant: str = "", *, timeout_s: float, checks_voters: bool = False
) -> Inspection:
    """Return the status of a partition. Raises `ThaiyyalError` if it does not respond."""
    response = await calls.call(
        partition, INSPECT, encode(MoveRequest(tenant, 0, checks_voters)), timeout_s=timeout_s
    )
    return decoded(response, Inspection)
