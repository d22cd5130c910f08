"""Routes under /v1/analytics for SQL, the table schema and each voter's status.

The sub-packages define the other routes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

from msgspec import Meta, Struct, msgpack
from msgspec.structs import replace

from node.api.call import Call
from node.api.partition_routing import PARTITION_HEADER
from node.api.router import Route
from node.api.shared.analytics import (
    ANALYTICS_PROBLEMS,
    query_analytics,
    tenant_scope_of,
    with_other_partitions,
)
from node.api.shared.analytics_query import DataGap, Freshness
from node.api.shared.partitions import RESPONSE_S, UnavailablePartitions, gather_partitions
from node.authorization.permissions import Permission
from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.features.analytics import api_helpers, limits
from node.features.analytics.analytics_queries import ListAnalyticsWorkflows, Params, Select, WorkflowExtent
from node.features.analytics.api_helpers import tables_of
from node.features.analytics.exchange.api import delete_log, export, get_file, get_files, get_logs, put_log  # noqa: F401
from node.features.analytics.insights.api import get_anomalies, get_comparison, get_paths, get_time  # noqa: F401
from node.features.analytics.query_executor import VoterTableStatus
from node.features.analytics.query_router import STATUSES_METHOD, VoterStatuses
from node.features.analytics.saved_queries.api import (  # noqa: F401
    delete_dashboard,
    delete_saved_query,
    get_dashboard,
    get_saved_query,
    list_dashboards,
    list_saved_queries,
    put_dashboard,
    put_saved_query,
)
from node.features.analytics.schema import TABLES, TableSchema
from node.features.analytics.slos.api import delete_slo, get_slo, list_slos, put_slo  # noqa: F401
from node.features.analytics.sql_response import SqlResponse
from node.features.analytics.store.catalog import DamagedFile
from node.schema.json_fields import (
    Count,
    Doc,
    Envelope,
    Flattened,
    NullIfEmpty,
    OmitIfEmpty,
    Timestamp,
    from_fields,
)

_WORKFLOWS_MAX: Final = 1000

TAG: Final = api_helpers.TAG
TAG_ABOUT: Final = "Query finished executions as tables: SQL, time breakdowns, paths, SLOs and exports."


class SqlBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The request body of `POST /v1/analytics/sql`.

    `sql` is one SELECT statement in the DuckDB dialect, and `params` has the values of its `$name` parameters.
    `all_tenants` requires a role that applies to all tenants.
    """

    sql: Annotated[str, Meta(max_length=limits.query_chars_max)]
    all_tenants: bool = False
    params: Annotated[Params, Meta(max_length=limits.params_max)] = {}


class AnalyticsWorkflows(Struct, frozen=True):
    """The workflows and imported logs that have rows in the tables."""

    workflows: list[WorkflowExtent]
    truncated: Annotated[bool, Doc("Whether workflows with fewer executions are omitted.")]
    freshness: Flattened[Freshness]


class VoterStatus(Struct, frozen=True, kw_only=True):
    """The status of one voter's tables. The defaults describe a voter that did not respond."""

    complete_until: Timestamp | None = None
    gaps: Sequence[DataGap] = ()
    node: Annotated[str, Doc("The voter that ran the query.")]
    is_heard: bool = False
    problem: NullIfEmpty[str]
    since: Timestamp | None = None
    executions: Count = 0
    untaken: Count = 0
    bytes: Count = 0
    bytes_max: Count = 0
    damaged: Sequence[DamagedFile] = ()
    partition: Annotated[OmitIfEmpty[str], Doc("The partition of the tables. Absent for `default`.")] = ""


class AnalyticsStatus(Struct, frozen=True):
    """The status of the tables on each voter of each partition."""

    voters: list[VoterStatus]
    unavailable_partitions: UnavailablePartitions = ()


@Route(
    "POST /v1/analytics/sql",
    "runSql",
    Permission.READ,
    body=SqlBody,
    problems=(*ANALYTICS_PROBLEMS, 408, 415, 422),
    resource="Some",
)
async def run_sql(call: Call) -> SqlResponse:
    """Run one SELECT statement on the tables `executions`, `steps` and `waits`.

    The tables contain only the rows that the caller may read.
    """
    call.query()
    body = await call.read(SqlBody)
    select = Select(body.sql.removeprefix("\ufeff"), params=body.params)
    found = await tables_of(call).run_query(select, tenant_scope_of(call, all_tenants=body.all_tenants))
    if body.all_tenants:
        found = replace(found, freshness=with_other_partitions(call, found.freshness))
    return SqlResponse.of(found)


@Route("GET /v1/analytics/tables", "getAnalyticsTables", Permission.VIEW, problems=(400,))
async def get_tables(call: Call) -> Annotated[Sequence[TableSchema], Envelope("AnalyticsTables", "tables")]:
    """List the analytics tables, with the type and description of each column."""
    call.query()
    return TABLES


@Route(
    "GET /v1/analytics/workflows",
    "getAnalyticsWorkflows",
    Permission.READ,
    problems=ANALYTICS_PROBLEMS,
    resource="Some",
)
async def get_workflows(call: Call) -> AnalyticsWorkflows:
    """List the workflows and imported logs in the tables, up to the 1,000 with the most executions."""
    call.query()
    found = await query_analytics(call, ListAnalyticsWorkflows(_WORKFLOWS_MAX + 1))
    return AnalyticsWorkflows(
        found.value[:_WORKFLOWS_MAX], len(found.value) > _WORKFLOWS_MAX, found.freshness
    )


@Route(
    "GET /v1/analytics/status",
    "getAnalyticsStatus",
    Permission.CLUSTER,
    scope="partition",
    problems=(400, 503),
)
async def get_status(call: Call) -> AnalyticsStatus:
    """Get the status of each voter's tables: freshness, size, gaps and quarantined files."""
    call.query()
    own, partitions = call.node.partition.name, call.node.partitions

    async def fetch(name: str) -> VoterStatuses:
        if name == own:
            return await tables_of(call).fetch_statuses()
        calls = partitions.default_context().partition_calls
        response = await calls.call(name, STATUSES_METHOD, b"", timeout_s=RESPONSE_S)
        return msgpack.decode(response, type=VoterStatuses)

    others = () if call.request.headers.get(PARTITION_HEADER) else partitions.directory.partitions
    found, problems = await gather_partitions(call, [own, *others], fetch)
    voters = [
        _voter_status("" if name == DEFAULT_PARTITION else name, *each)
        for name, statuses in found.items()
        for each in statuses.items()
    ]
    return AnalyticsStatus(voters, tuple(problems))


def _voter_status(partition: str, voter: str, found: VoterTableStatus | str) -> VoterStatus:
    if isinstance(found, str):
        return VoterStatus(node=voter, problem=found, partition=partition)
    return from_fields(
        VoterStatus, found, found.freshness, is_heard=True, damaged=found.damages, partition=partition
    )
