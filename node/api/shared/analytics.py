"""Lets the routes of any feature query the analytics tables (node/analytics_query.py)."""

from __future__ import annotations

from typing import Final, TypeVar

from node.analytics_query import (
    AnalyticsQuery,
    AnalyticsResult,
    TenantScope,
)
from node.api.server import Call
from node.cluster.background import BackgroundService
from node.errors import Forbidden

A = TypeVar("A")

ANALYTICS_PROBLEMS: Final = (400, 413, 429, 503, 507)
"""The error statuses of a route that queries the tables."""


class AnalyticsQueryService(BackgroundService):
    """The base class of the background service that runs analytics queries."""

    async def run_query(self, query: AnalyticsQuery[A], scope: TenantScope) -> AnalyticsResult[A]:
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


async def query_analytics(
    call: Call, query: AnalyticsQuery[A], *, all_tenants: bool = False
) -> AnalyticsResult[A]:
    """Run a query for the caller's tenant, or for all. See `AnalyticsQueryService.run_query` for the errors."""
    return await call.node.service(AnalyticsQueryService).run_query(
        query, tenant_scope_of(call, all_tenants=all_tenants)
    )
