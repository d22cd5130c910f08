"""Routes for /v1/analytics/queries and /v1/analytics/dashboards.

These routes never run a query. Clients send its text to `POST /v1/analytics/sql`, so it runs with their own
permissions.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Annotated, Any, Final, Literal, TypeVar, get_args

import msgspec
from msgspec import Meta, Struct

from node.api.openapi.schema import (
    COUNT,
    CREATE_PROBLEMS,
    CURSOR_QUERY,
    LIMIT_QUERY,
    TEXT,
    TEXT_OR_NULL,
    TIME,
    Json,
    object_of,
    ref,
)
from node.api.responses.problems import invalid_value
from node.api.responses.render import page_json, time_text
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import Route
from node.api.server import Call
from node.api.shared.analytics import tenant_scope_of
from node.authorization.permissions import Permission
from node.errors import Problem, RequestInvalid
from node.feature_levels import ANALYTICS_LEVEL
from node.features.analytics import limits
from node.features.analytics.api_helpers import tables_of
from node.features.analytics.saved_queries import queries
from node.features.analytics.saved_queries.analytics_queries import CheckQueries
from node.features.analytics.saved_queries.state import DashboardPanel, SavedDashboard, SavedQuery

__all__ = [
    "delete_dashboard",
    "delete_saved_query",
    "get_dashboard",
    "get_saved_query",
    "list_dashboards",
    "list_saved_queries",
    "put_dashboard",
    "put_saved_query",
]

R = TypeVar("R")

panels_max: Final = 24
"""The most panels in a dashboard. It must stay below `queries_waiting_max`, because all panels load at once."""
_NAME: Final = r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}"
_READ_PROBLEMS: Final = (400, 404, 409, 503)
_DELETE_PROBLEMS: Final = (400, 404, 409, 429, 503, 507)

Sql = Annotated[str, Meta(min_length=1, max_length=limits.query_chars_max)]
Title = Annotated[str, Meta(max_length=200)]
PanelDisplay = Literal["table", "bars", "lines", "number"]


class SavedQueryBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The request body of `PUT /v1/analytics/queries/{name}`: one SELECT statement and its description."""

    sql: Sql
    about: Annotated[str, Meta(max_length=2000)] = ""


class PanelBody(Struct, frozen=True, forbid_unknown_fields=True):
    """A dashboard panel. It has either the name of a saved `query` or its own `sql`."""

    title: Title
    query: Annotated[str, Meta(pattern=rf"^{_NAME}$(?!\n)")] | None = None
    sql: Sql | None = None
    show: PanelDisplay = "table"


class DashboardBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The request body of `PUT /v1/analytics/dashboards/{name}`. `title` defaults to the dashboard's name."""

    panels: Annotated[list[PanelBody], Meta(max_length=panels_max)]
    title: Title = ""


@Route(
    "GET /v1/analytics/queries",
    "listSavedQueries",
    Permission.READ,
    {200: "SavedQueryPage"},
    parameters=(LIMIT_QUERY, CURSOR_QUERY),
    problems=(400, 409, 503),
)
async def list_saved_queries(call: Call) -> AnyReply:
    """List the tenant's saved queries by name."""
    after, limit = _page_of(call)
    found = await call.call_leader(queries.ListSavedQueries(call.caller.tenant, after, limit + 1))
    return _page(found, limit, _query_object)


@Route(
    "GET /v1/analytics/queries/{name}",
    "getSavedQuery",
    Permission.READ,
    {200: "SavedQuery"},
    problems=_READ_PROBLEMS,
)
async def get_saved_query(call: Call) -> AnyReply:
    """Get a saved query. To run it, send its text to `POST /v1/analytics/sql`."""
    tenant, name = _key(call)
    return Reply(as_json(_query_object(name, await call.call_leader(queries.GetSavedQuery(tenant, name)))))


async def _query_before(call: Call) -> object:
    found = await call.call_leader(queries.GetSavedQuery(*_key(call)))
    return {"sql": found.sql, "about": found.about}


@Route(
    "PUT /v1/analytics/queries/{name}",
    "putSavedQuery",
    Permission.WRITE,
    {200: "SavedQuery"},
    body=SavedQueryBody,
    problems=CREATE_PROBLEMS,
    row="analytics_queries name",
    before=_query_before,
)
async def put_saved_query(call: Call) -> AnyReply:
    """Save a query under a name. The SQL is validated but not run."""
    body = await call.read(SavedQueryBody)
    (tenant, name), sql = _key(call), body.sql.removeprefix("\ufeff")
    await _validate_sql(call, {"sql": sql})
    saved = await call.call_leader(queries.PutSavedQueryMutation(tenant, name, sql, body.about))
    return Reply(as_json(_query_object(name, saved)))


@Route(
    "DELETE /v1/analytics/queries/{name}",
    "deleteSavedQuery",
    Permission.WRITE,
    {204: None},
    problems=_DELETE_PROBLEMS,
    row="analytics_queries name",
    before=_query_before,
)
async def delete_saved_query(call: Call) -> AnyReply:
    """Delete a saved query that no dashboard uses."""
    await call.call_leader(queries.DeleteSavedQueryMutation(*_key(call)))
    return Reply(b"", status=204, content_type="")


@Route(
    "GET /v1/analytics/dashboards",
    "listDashboards",
    Permission.READ,
    {200: "DashboardPage"},
    parameters=(LIMIT_QUERY, CURSOR_QUERY),
    problems=(400, 409, 503),
)
async def list_dashboards(call: Call) -> AnyReply:
    """List the tenant's dashboards by name."""
    after, limit = _page_of(call)
    found = await call.call_leader(queries.ListDashboards(call.caller.tenant, after, limit + 1))
    return _page(found, limit, _dashboard_object)


@Route(
    "GET /v1/analytics/dashboards/{name}",
    "getDashboard",
    Permission.READ,
    {200: "Dashboard"},
    problems=_READ_PROBLEMS,
)
async def get_dashboard(call: Call) -> AnyReply:
    """Get a dashboard with its panels."""
    tenant, name = _key(call)
    return Reply(as_json(_dashboard_object(name, await call.call_leader(queries.GetDashboard(tenant, name)))))


async def _dashboard_before(call: Call) -> object:
    found = await call.call_leader(queries.GetDashboard(*_key(call)))
    panels = [
        {field: value for field, value in _panel_object(each).items() if value is not None}
        for each in found.panels
    ]
    return {"title": found.title, "panels": panels}


@Route(
    "PUT /v1/analytics/dashboards/{name}",
    "putDashboard",
    Permission.WRITE,
    {200: "Dashboard"},
    body=DashboardBody,
    problems=(*CREATE_PROBLEMS, 404),
    row="analytics_dashboards name",
    before=_dashboard_before,
)
async def put_dashboard(call: Call) -> AnyReply:
    """Save a dashboard with up to 24 panels. Their SQL is validated but not run."""
    body = await call.read(DashboardBody)
    tenant, name = _key(call)
    for index, each in enumerate(body.panels):
        if (each.query is None) == (each.sql is None):
            raise invalid_value(
                f"panels[{index}]", "give `query`, the name of a saved one, or `sql`: one of the two"
            )
    await _validate_sql(
        call, {f"panels[{at}].sql": each.sql for at, each in enumerate(body.panels) if each.sql}
    )
    panels = tuple(
        DashboardPanel(each.title, each.query or "", each.sql or "", each.show) for each in body.panels
    )
    saved = await call.call_leader(queries.PutDashboardMutation(tenant, name, body.title or name, panels))
    return Reply(as_json(_dashboard_object(name, saved)))


@Route(
    "DELETE /v1/analytics/dashboards/{name}",
    "deleteDashboard",
    Permission.WRITE,
    {204: None},
    problems=_DELETE_PROBLEMS,
    row="analytics_dashboards name",
    before=_dashboard_before,
)
async def delete_dashboard(call: Call) -> AnyReply:
    """Delete a dashboard. The saved queries that it uses are not deleted."""
    await call.call_leader(queries.DeleteDashboardMutation(*_key(call)))
    return Reply(b"", status=204, content_type="")


def _key(call: Call) -> tuple[str, str]:
    call.query()
    if not re.fullmatch(_NAME, call.parameters["name"]):
        raise invalid_value(
            "name", "is a letter or a digit, and up to 99 more of these and of `.`, `_` and `-`"
        )
    call.check_level(ANALYTICS_LEVEL, "saved queries and dashboards")
    return call.caller.tenant, call.parameters["name"]


def _page_of(call: Call) -> tuple[str, int]:
    query = call.query()
    limit = query.integer("limit", 100)
    call.check_level(ANALYTICS_LEVEL, "saved queries and dashboards")
    return query.get("cursor", "")[:100], limit


def _page(found: list[tuple[str, R]], limit: int, render: Callable[[str, R], dict[str, Any]]) -> Reply:
    items = [render(name, row) for name, row in found[:limit]]
    return Reply(page_json("items", items, found[limit - 1][0] if len(found) > limit else None))


async def _validate_sql(call: Call, queries: dict[str, str]) -> None:
    """Validate SQL statements, keyed by their path in the request body. Raises RequestInvalid with all errors."""
    if not queries:
        return
    async with tables_of(call).run_without_tables(
        CheckQueries(list(queries.values())), tenant_scope_of(call)
    ) as result:
        faults = msgspec.msgpack.decode(result.value, type=list[str])
    problems = [
        Problem(path, fault, "query_invalid") for path, fault in zip(queries, faults, strict=True) if fault
    ]
    if problems:
        raise RequestInvalid(
            f"{problems[0].path}: {problems[0].message}", code="query_invalid", problems=problems
        )


def _change_object(row: SavedQuery | SavedDashboard) -> dict[str, Any]:
    return {"revision": row.revision, "changed_at": time_text(row.changed_at), "changed_by": row.changed_by}


def _query_object(name: str, row: SavedQuery) -> dict[str, Any]:
    return {"name": name, "sql": row.sql, "about": row.about, **_change_object(row)}


def _panel_object(panel: DashboardPanel) -> dict[str, Any]:
    return {"title": panel.title, "query": panel.query or None, "sql": panel.sql or None, "show": panel.show}


def _dashboard_object(name: str, row: SavedDashboard) -> dict[str, Any]:
    panels = [_panel_object(each) for each in row.panels]
    return {"name": name, "title": row.title, "panels": panels, **_change_object(row)}


_CHANGE: Final = {"revision": COUNT, "changed_at": TIME, "changed_by": TEXT}
SCHEMAS: Final[dict[str, Json]] = {
    "SavedQuery": object_of({"name": TEXT, "sql": TEXT, "about": TEXT, **_CHANGE}),
    "SavedQueryPage": object_of(
        {"items": {"type": "array", "items": ref("SavedQuery")}, "cursor": TEXT_OR_NULL}
    ),
    "DashboardPanel": object_of(
        {
            "title": TEXT,
            "query": {**TEXT_OR_NULL, "description": "The name of a saved query; or else it has `sql`."},
            "sql": TEXT_OR_NULL,
            "show": {"enum": list(get_args(PanelDisplay))},
        }
    ),
    "Dashboard": object_of(
        {"name": TEXT, "title": TEXT, "panels": {"type": "array", "items": ref("DashboardPanel")}, **_CHANGE}
    ),
    "DashboardPage": object_of(
        {"items": {"type": "array", "items": ref("Dashboard")}, "cursor": TEXT_OR_NULL}
    ),
}
