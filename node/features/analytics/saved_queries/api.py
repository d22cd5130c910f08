"""Routes for /v1/analytics/queries and /v1/analytics/dashboards.

These routes never run a query. Clients send its text to `POST /v1/analytics/sql`, so it runs with their own
permissions.
"""

from __future__ import annotations

import re
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from node.api.call import Call
from node.api.openapi.schema import (
    CREATE_PROBLEMS,
)
from node.api.requests.query_parameters import Cursor, Limit
from node.api.responses.json_types import render
from node.api.responses.problems import invalid_value
from node.api.router import Route
from node.api.shared.analytics import tenant_scope_of
from node.authorization.permissions import Permission
from node.errors import Problem, RequestInvalid
from node.features.analytics import limits
from node.features.analytics.api_helpers import tables_of
from node.features.analytics.saved_queries import queries
from node.features.analytics.saved_queries.analytics_queries import CheckQueries
from node.features.analytics.saved_queries.state import (
    DashboardPanel,
    PanelDisplay,
    SavedDashboard,
    SavedQuery,
)
from node.schema.json_fields import Envelope, Flattened, schema_name
from node.schema.pages import Page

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


panels_max: Final = 24
"""The most panels in a dashboard. It must stay below `queries_waiting_max`, because all panels load at once."""
_NAME: Final = r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}"
_READ_PROBLEMS: Final = (400, 404, 409, 503)
_DELETE_PROBLEMS: Final = (400, 404, 409, 429, 503, 507)

Sql = Annotated[str, Meta(min_length=1, max_length=limits.query_chars_max)]
Title = Annotated[str, Meta(max_length=200)]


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


@schema_name("SavedQuery")
class NamedQuery(Struct, frozen=True):
    """A saved query with its name."""

    name: str
    query: Flattened[SavedQuery]


@schema_name("Dashboard")
class NamedDashboard(Struct, frozen=True):
    """A dashboard with its name."""

    name: str
    dashboard: Flattened[SavedDashboard]


@Route("GET /v1/analytics/queries", "listSavedQueries", Permission.READ, problems=(400, 409, 503))
async def list_saved_queries(
    call: Call, *, limit: Limit = 100, cursor: Cursor = None
) -> Annotated[Page[NamedQuery], Envelope("SavedQueryPage", "items")]:
    """List the tenant's saved queries by name."""
    found = await call.call_leader(
        queries.ListSavedQueries(call.caller.tenant, (cursor or "")[:100], limit + 1)
    )
    return _page([NamedQuery(*each) for each in found], limit)


@Route("GET /v1/analytics/queries/{name}", "getSavedQuery", Permission.READ, problems=_READ_PROBLEMS)
async def get_saved_query(call: Call) -> NamedQuery:
    """Get a saved query. To run it, send its text to `POST /v1/analytics/sql`."""
    tenant, name = _key(call)
    return NamedQuery(name, await call.call_leader(queries.GetSavedQuery(tenant, name)))


async def _query_before(call: Call) -> object:
    found = await call.call_leader(queries.GetSavedQuery(*_key(call)))
    return {"sql": found.sql, "about": found.about}


@Route(
    "PUT /v1/analytics/queries/{name}",
    "putSavedQuery",
    Permission.WRITE,
    problems=CREATE_PROBLEMS,
    row="analytics_queries name",
    before=_query_before,
)
async def put_saved_query(call: Call, body: SavedQueryBody) -> NamedQuery:
    """Save a query under a name. The SQL is validated but not run."""
    (tenant, name), sql = _key(call), body.sql.removeprefix("\ufeff")
    await _validate_sql(call, {"sql": sql})
    saved = await call.call_leader(queries.PutSavedQueryMutation(tenant, name, sql, body.about))
    return NamedQuery(name, saved)


@Route(
    "DELETE /v1/analytics/queries/{name}",
    "deleteSavedQuery",
    Permission.WRITE,
    problems=_DELETE_PROBLEMS,
    row="analytics_queries name",
    before=_query_before,
)
async def delete_saved_query(call: Call) -> None:
    """Delete a saved query that no dashboard uses."""
    await call.call_leader(queries.DeleteSavedQueryMutation(*_key(call)))


@Route("GET /v1/analytics/dashboards", "listDashboards", Permission.READ, problems=(400, 409, 503))
async def list_dashboards(
    call: Call, *, limit: Limit = 100, cursor: Cursor = None
) -> Annotated[Page[NamedDashboard], Envelope("DashboardPage", "items")]:
    """List the tenant's dashboards by name."""
    found = await call.call_leader(
        queries.ListDashboards(call.caller.tenant, (cursor or "")[:100], limit + 1)
    )
    return _page([NamedDashboard(*each) for each in found], limit)


@Route("GET /v1/analytics/dashboards/{name}", "getDashboard", Permission.READ, problems=_READ_PROBLEMS)
async def get_dashboard(call: Call) -> NamedDashboard:
    """Get a dashboard with its panels."""
    tenant, name = _key(call)
    return NamedDashboard(name, await call.call_leader(queries.GetDashboard(tenant, name)))


async def _dashboard_before(call: Call) -> object:
    found = await call.call_leader(queries.GetDashboard(*_key(call)))
    panels = [
        {field: value for field, value in render(each).items() if value is not None} for each in found.panels
    ]
    return {"title": found.title, "panels": panels}


@Route(
    "PUT /v1/analytics/dashboards/{name}",
    "putDashboard",
    Permission.WRITE,
    problems=(*CREATE_PROBLEMS, 404),
    row="analytics_dashboards name",
    before=_dashboard_before,
)
async def put_dashboard(call: Call, body: DashboardBody) -> NamedDashboard:
    """Save a dashboard with up to 24 panels. Their SQL is validated but not run."""
    tenant, name = _key(call)
    for index, each in enumerate(body.panels):
        if (each.query is None) == (each.sql is None):
            raise invalid_value(
                f"panels[{index}]", "give either `query` (the name of a saved query) or `sql`"
            )
    await _validate_sql(
        call, {f"panels[{at}].sql": each.sql for at, each in enumerate(body.panels) if each.sql}
    )
    panels = tuple(
        DashboardPanel(each.title, each.query or "", each.sql or "", each.show) for each in body.panels
    )
    saved = await call.call_leader(queries.PutDashboardMutation(tenant, name, body.title or name, panels))
    return NamedDashboard(name, saved)


@Route(
    "DELETE /v1/analytics/dashboards/{name}",
    "deleteDashboard",
    Permission.WRITE,
    problems=_DELETE_PROBLEMS,
    row="analytics_dashboards name",
    before=_dashboard_before,
)
async def delete_dashboard(call: Call) -> None:
    """Delete a dashboard. The saved queries that it uses are not deleted."""
    await call.call_leader(queries.DeleteDashboardMutation(*_key(call)))


def _key(call: Call) -> tuple[str, str]:
    call.query()
    if not re.fullmatch(_NAME, call.parameters["name"]):
        raise invalid_value(
            "name", "must start with a letter or digit, followed by up to 99 letters, digits, `.`, `_` or `-`"
        )
    return call.caller.tenant, call.parameters["name"]


def _page[Named: (NamedQuery, NamedDashboard)](found: list[Named], limit: int) -> Page[Named]:
    return Page(found[:limit], found[limit - 1].name if len(found) > limit else None)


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
