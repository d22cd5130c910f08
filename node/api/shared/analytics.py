"""Lets the routes of any feature query the analytics tables (node/api/shared/analytics_query.py)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from node.api.call import Call
from node.api.shared.analytics_query import (
    OTHER_PARTITIONS,
    PARTITION_UNAVAILABLE,
    AnalyticsQuery,
    AnalyticsResult,
    DataGap,
    Freshness,
    TenantScope,
    result_type_of,
)
from node.authorization.caller import DEFAULT_TENANT
from node.cluster.background import BackgroundService
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.errors import Forbidden

ANALYTICS_PROBLEMS: Final = (400, 413, 429, 503, 507)
"""The error statuses of a route that queries the tables."""
TOTALS_METHOD: Final = "analytics.totals"
"""Runs a query with `is_cross_region` on all tenants of a partition, for a node that does not run the partition."""
_TOTALS_EXTRA_S: Final = 15.0


class AnalyticsQueryService(BackgroundService):
    """The base class of the background service that runs analytics queries."""

    async def run_query[A](self, query: AnalyticsQuery[A], scope: TenantScope) -> AnalyticsResult[A]:
        """Run a query as the current caller.

        Raises the query's own errors, `Forbidden`, `Overloaded`, `TooLarge` or `Unavailable`.
        """
        raise NotImplementedError


def tenant_scope_of(call: Call, *, all_tenants: bool = False) -> TenantScope:
    """Return the tenant scope of a query. Raises `Forbidden` if the caller may not use `all_tenants`."""
    if all_tenants and not call.caller.everywhere:
        text = f"{call.caller.subject} has a role only in tenant {call.caller.tenant}"
        raise Forbidden(f"{text}; reading the rows of all tenants requires a role for all tenants")
    return TenantScope(None if all_tenants else call.caller.tenant)


async def query_analytics[A](
    call: Call, query: AnalyticsQuery[A], *, all_tenants: bool = False
) -> AnalyticsResult[A]:
    """Run a query for the caller's tenant, or for all. See `AnalyticsQueryService.run_query` for the errors."""
    return await call.node.service(AnalyticsQueryService).run_query(
        query, tenant_scope_of(call, all_tenants=all_tenants)
    )


async def query_partition_analytics[A](call: Call, name: str, query: AnalyticsQuery[A]) -> AnalyticsResult[A]:
    """Run a query on all tenants of a partition. Use this inside `gather_partitions` (partitions.py).

    If this node does not run the partition, the query needs `is_cross_region`.
    """
    scope = tenant_scope_of(call, all_tenants=True)
    if (server := call.server.routing.servers.get(name)) is not None:
        return await server.node.service(AnalyticsQueryService).run_query(query, scope)
    response = await call.node.partitions.default_context().partition_calls.call(
        name, TOTALS_METHOD, msgspec.msgpack.encode(query), timeout_s=query.s_max + _TOTALS_EXTRA_S
    )
    value, freshness = msgspec.msgpack.decode(response, type=tuple[msgspec.Raw, Freshness])
    return AnalyticsResult(msgspec.msgpack.decode(value, type=result_type_of(type(query))), freshness)


def merge_freshness(parts: Iterable[Freshness], missing: Iterable[str] = ()) -> Freshness:
    """Return the freshness of a result from several partitions, with a gap for each `missing` one."""
    first, *_ = known = list(parts)
    until = min(each.complete_until for each in known)
    gaps = [gap for each in known for gap in each.gaps]
    gaps += [DataGap(0.0, until, PARTITION_UNAVAILABLE, name) for name in missing]
    return replace(first, complete_until=until, gaps=tuple(dict.fromkeys(gaps)))


def with_other_partitions(call: Call, freshness: Freshness) -> Freshness:
    """Add a gap for each other partition that has tenants, to a result that covers only the call's partition."""
    tenants = {DEFAULT_PARTITION: DEFAULT_TENANT}
    for tenant, placement in call.node.partitions.directory.tenants.items():
        tenants.setdefault(placement.partition, tenant)
    tenants.pop(call.node.partition.name, None)
    gaps = [
        DataGap(0.0, freshness.complete_until, OTHER_PARTITIONS, *each) for each in sorted(tenants.items())
    ]
    return replace(freshness, gaps=(*freshness.gaps, *gaps))
