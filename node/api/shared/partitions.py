"""Lets a route run one query in every partition, for a view of the whole cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Annotated, Final, NamedTuple

from msgspec.structs import replace

from node.api.call import Call
from node.authorization.caller import ANY_EPOCH, acting_as
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.cluster.rpc.queries import Query
from node.errors import NotFound, NotLeader, OutcomeUnknown, Overloaded, Unavailable
from node.schema.json_fields import Doc, OmitIfEmpty

RESPONSE_S: Final = 5.0
"""The time that a view of the whole cluster waits for each other partition. An election takes less."""

UnavailablePartitions = Annotated[
    OmitIfEmpty[tuple[str, ...]],
    Doc("The partitions that did not respond, and are missing from this response. Absent if all responded."),
]


class PartitionResults[A](NamedTuple):
    """The result of each partition that responded, with `default` first, and the reason for each other one."""

    found: dict[str, A]
    problems: dict[str, str]

    def complete(self) -> dict[str, A]:
        """Return the results. Raises `Unavailable` if a partition did not respond."""
        if self.problems:
            reasons = [f"partition {name} did not respond ({why})" for name, why in self.problems.items()]
            raise Unavailable(f"the result would be incomplete: {'; '.join(reasons[:5])}")
        return self.found


async def query_partitions[A](
    call: Call, query: Query[A], *, tenant: str | None = None
) -> PartitionResults[A]:
    """Run a query as the caller in every partition, or only in that of `tenant`.

    The results leave the partitions' regions, so use this only for totals and names, never for a tenant's values.
    Set `is_cross_region` on the query, so that it also works on a worker in another region.
    """
    directory, own = call.node.partitions.directory, call.node.partition.name
    names = [DEFAULT_PARTITION, *directory.partitions]
    if tenant is not None:
        names = [own if tenant == call.caller.tenant else directory.placement_of(tenant).partition]
    if names == [own]:
        return PartitionResults({own: await call.call_leader(query)}, {})
    results = await gather_partitions(call, names, lambda name: query_partition(call, name, query))
    if not results.found:
        results.complete()
    return results


async def query_partition[A](call: Call, name: str, query: Query[A]) -> A:
    """Run a query on one partition's leader. Use this inside `gather_partitions`."""
    calls = call.node.partitions.default_context().partition_calls
    return await calls.query(name, query, timeout_s=RESPONSE_S)


async def gather_partitions[A](
    call: Call, names: Collection[str], fetch: Callable[[str], Awaitable[A]]
) -> PartitionResults[A]:
    """Run `fetch` for several partitions at once, as a caller whom each of them serves."""
    if not call.node.partitions.directory.partitions:
        return PartitionResults({name: await fetch(name) for name in names}, {})
    found: dict[str, A] = {}
    problems: dict[str, str] = {}

    async def run(name: str) -> None:
        try:
            found[name] = await fetch(name)
        except (Unavailable, NotLeader, NotFound, OutcomeUnknown, Overloaded) as error:
            problems[name] = error.message

    with acting_as(replace(call.caller, epoch=ANY_EPOCH)):
        await asyncio.gather(*map(run, names))
    return PartitionResults(
        {name: found[name] for name in names if name in found}, dict(sorted(problems.items()))
    )
