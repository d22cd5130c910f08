"""Lets a route run one query in every partition, for a view of the whole cluster."""

from __future__ import annotations

import asyncio
from typing import Annotated, Final, Generic, NamedTuple

from msgspec.structs import replace

from node.api.server import Call
from node.caller import ANY_EPOCH, acting_as
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.rpc.queries import A, Query
from node.errors import NotFound, NotLeader, RequestInvalid, Unavailable
from node.json_fields import Doc, OmitIfEmpty

RESPONSE_S: Final = 5.0
"""The time that a view of the whole cluster waits for each other partition. An election takes less."""

UnavailablePartitions = Annotated[
    OmitIfEmpty[tuple[str, ...]],
    Doc("The partitions that did not respond, and are missing from this response. Absent if all responded."),
]


class PartitionResults(NamedTuple, Generic[A]):
    """The result of each partition that responded, with `default` first, and the reason for each other one."""

    found: dict[str, A]
    problems: dict[str, str]

    def complete(self) -> dict[str, A]:
        """Return the results. Raises `Unavailable` if a partition did not respond."""
        if self.problems:
            reasons = [f"partition {name} did not respond ({why})" for name, why in self.problems.items()]
            raise Unavailable(f"the result would be incomplete: {'; '.join(reasons[:5])}")
        return self.found


async def query_partitions(call: Call, query: Query[A], *, tenant: str | None = None) -> PartitionResults[A]:
    """Run a query as the caller in every partition, or only in that of `tenant`.

    The results leave the partitions' regions, so use this only for totals and names, never for a tenant's values.
    """
    directory, own = call.node.partitions.directory, call.node.partition.name
    names = [DEFAULT_PARTITION, *directory.partitions]
    if tenant is not None:
        names = [own if tenant == call.caller.tenant else directory.placement_of(tenant).partition]
    if names == [own]:
        return PartitionResults({own: await call.call_leader(query)}, {})
    default = call.node.partitions.default_context()
    found: dict[str, A] = {}
    problems: dict[str, str] = {}

    async def run(name: str) -> None:
        try:
            found[name] = await default.partition_calls.query(name, query, timeout_s=RESPONSE_S)
        except (Unavailable, NotLeader, NotFound) as error:
            problems[name] = error.message
        except RequestInvalid as error:
            if error.detail_code != "role_forbidden":  # A worker cannot reach partitions in other regions.
                raise
            problems[name] = error.message

    with acting_as(replace(call.caller, epoch=ANY_EPOCH)):
        await asyncio.gather(*map(run, names))
    results = PartitionResults({name: found[name] for name in names if name in found}, problems)
    if not found:
        results.complete()
    return results
