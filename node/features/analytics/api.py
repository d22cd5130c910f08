"""Routes under /v1/analytics for SQL, the table schema and each voter's status.

The sub-packages define the other routes.
"""

from __future__ import annotations

import asyncio
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta, Struct

from node.analytics_query import Freshness
from node.api.openapi.schema import ANY, COUNT, TEXT, TEXT_OR_NULL, TIME, TIME_OR_NULL, Json, object_of, ref
from node.api.responses.render import time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.api.shared.analytics import (
    ANALYTICS_PROBLEMS,
    FRESHNESS_PROPERTIES,
    freshness_object,
    query_analytics,
    tenant_scope_of,
    withheld_objects,
)
from node.authorization.permissions import Permission
from node.errors import ThaiyyalError
from node.features.analytics import api_helpers, limits
from node.features.analytics.analytics_queries import ListAnalyticsWorkflows, Params, Select, WorkflowExtent
from node.features.analytics.api_helpers import tables_of
from node.features.analytics.exchange import api as exchange
from node.features.analytics.exchange.api import delete_log, export, get_file, get_files, get_logs, put_log  # noqa: F401
from node.features.analytics.insights import api as insights
from node.features.analytics.insights.api import get_anomalies, get_comparison, get_paths, get_time  # noqa: F401
from node.features.analytics.query_router import AnalyticsQueryRouter
from node.features.analytics.saved_queries import api as saved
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
from node.features.analytics.schema import TABLES
from node.features.analytics.slos import api as goals
from node.features.analytics.slos.api import delete_slo, get_slo, list_slos, put_slo  # noqa: F401
from node.json_fields import Flattened

TAG: Final = api_helpers.TAG
TAG_ABOUT: Final = "Executions that have ended, as tables: SQL, where time goes, paths, goals, export."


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
    freshness: Flattened[Freshness]


@Route(
    "POST /v1/analytics/sql",
    "runSql",
    Permission.READ,
    {200: "SqlAnswer"},
    body=SqlBody,
    problems=(*ANALYTICS_PROBLEMS, 408, 415, 422),
    resource="Some",
)
async def run_sql(call: Call) -> AnyReply:
    """Run one SELECT statement on the tables `executions`, `steps` and `waits`.

    The tables contain only the rows that the caller may read.
    """
    call.query()
    body = await call.read(SqlBody)
    select = Select(body.sql.removeprefix("\ufeff"), params=body.params)
    found = await tables_of(call).run_query(select, tenant_scope_of(call, all_tenants=body.all_tenants))
    columns = [{"name": name, "type": kind} for name, kind in found.value.columns]
    about = {**freshness_object(found.freshness), "withheld": withheld_objects(found.freshness.withheld)}
    return Reply(as_json({"columns": columns, "rows": msgspec.Raw(found.value.rows), **about}))


@Route(
    "GET /v1/analytics/tables",
    "getAnalyticsTables",
    Permission.LOOK,
    {200: "AnalyticsTables"},
    problems=(400,),
)
async def get_tables(call: Call) -> AnyReply:
    """List the analytics tables, with the type and description of each column."""
    call.query()
    tables = [
        {"name": table.name, "about": table.about, "columns": [column._asdict() for column in table.columns]}
        for table in TABLES
    ]
    return Reply(as_json({"tables": tables}))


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
    found = await query_analytics(call, ListAnalyticsWorkflows())
    return AnalyticsWorkflows(found.value, found.freshness)


@Route(
    "GET /v1/analytics/status",
    "getAnalyticsStatus",
    Permission.CLUSTER,
    {200: "AnalyticsStatus"},
    problems=(400, 503),
)
async def get_status(call: Call) -> AnyReply:
    """Get the status of each voter's tables: freshness, size, gaps and quarantined files."""
    call.query()
    tables = tables_of(call)
    voters = await asyncio.gather(*[_status_object(tables, voter) for voter in await tables.voters()])
    return Reply(as_json({"voters": voters}))


async def _status_object(tables: AnalyticsQueryRouter, voter: str) -> dict[str, Any]:
    try:
        found = await tables.fetch_status(voter)
    except ThaiyyalError as error:
        nothing: dict[str, Any] = {"complete_until": None, "gaps": [], "damaged": [], "since": None}
        counts = dict.fromkeys(("executions", "untaken", "bytes", "bytes_max"), 0)
        return {"node": voter, "is_heard": False, "problem": error.message, **nothing, **counts}
    return {
        **freshness_object(found.freshness),
        "is_heard": True,
        "problem": found.problem or None,
        "since": None if found.since is None else time_text(found.since),
        "executions": found.executions,
        "untaken": found.untaken,
        "bytes": found.bytes,
        "bytes_max": found.bytes_max,
        "damaged": [
            {"file": each.file, "at": time_text(each.at), "is_mended": each.is_repaired}
            for each in found.damages
        ],
    }


def _list_of(properties: dict[str, Json]) -> Json:
    return {"type": "array", "items": object_of(properties)}


SCHEMAS: Final[dict[str, Json]] = {
    **exchange.SCHEMAS,
    **goals.SCHEMAS,
    **insights.SCHEMAS,
    **saved.SCHEMAS,
    "AnalyticsWithheld": object_of({"workflow": TEXT, "name": TEXT, "executions": COUNT, "text": TEXT}),
    "SqlAnswer": object_of(
        {
            "columns": _list_of({"name": TEXT, "type": TEXT}),
            "rows": {"type": "array", "items": {"type": "array", "items": ANY}},
            **FRESHNESS_PROPERTIES,
            "withheld": {
                "type": "array",
                "items": ref("AnalyticsWithheld"),
                "description": "The facts and input hashes that the query may read, and that are NULL in some rows "
                "because of encrypted data. The counts ignore the query's conditions.",
            },
        }
    ),
    "AnalyticsTables": object_of(
        {
            "tables": _list_of(
                {
                    "name": TEXT,
                    "about": TEXT,
                    "columns": _list_of({"name": TEXT, "type": TEXT, "about": TEXT}),
                }
            )
        }
    ),
    "AnalyticsStatus": object_of(
        {
            "voters": _list_of(
                {
                    **FRESHNESS_PROPERTIES,
                    "complete_until": TIME_OR_NULL,
                    "is_heard": {"type": "boolean"},
                    "problem": TEXT_OR_NULL,
                    "since": TIME_OR_NULL,
                    "executions": COUNT,
                    "untaken": COUNT,
                    "bytes": COUNT,
                    "bytes_max": COUNT,
                    "damaged": _list_of({"file": TEXT, "at": TIME, "is_mended": {"type": "boolean"}}),
                }
            )
        }
    ),
}
