"""The replicated state of saved queries and dashboards.

A write that exceeds a limit is rejected. The limits are checked in `apply`, so changing one changes the rules of the
state machine.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Any, Final, Literal, get_args

from msgspec import Struct

from node.coordinator.state.apply_context import ApplyContext
from node.coordinator.state.commands import AuditDescription, Command
from node.coordinator.state.references import Reference, check_unreferenced
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.state import State
from node.coordinator.state.tables import Table
from node.features.analytics.saved_queries.named_rows import TenantNamedRows, TenantNameKey
from node.schema.json_fields import Count, Doc, NullIfEmpty, Schema, Timestamp, schema_name

__all__ = [
    "DASHBOARDS",
    "SAVED_QUERIES",
    "DeleteDashboard",
    "DeleteSavedQuery",
    "PutDashboard",
    "PutSavedQuery",
]

saved_queries_max: Final = 200
"""The most saved queries of one tenant. The next two limits are also per tenant."""
dashboards_max: Final = 50
saved_bytes_max: Final = 2 * 1024 * 1024
"""The size limit for a tenant's saved queries, and separately for its dashboards."""


PanelDisplay = Literal["table", "bars", "lines", "number"]


class SavedQuery(Struct, array_like=True, frozen=True, gc=False):
    """A tenant's saved query. A user who runs it sees the rows that they may read. A step sees all workflows."""

    sql: str
    about: str
    revision: Count
    changed_at: Timestamp
    changed_by: str

    @property
    def size(self) -> int:
        """The size in bytes."""
        return _size(self.sql, self.about)


@schema_name("DashboardPanel")
class DashboardPanel(Struct, array_like=True, frozen=True, gc=False):
    """A panel, with either the name of a saved `query` or its own `sql`."""

    title: str
    query: Annotated[NullIfEmpty[str], Doc("The name of a saved query. Null if the panel has its own `sql`.")]
    sql: NullIfEmpty[str]
    show: Annotated[str, Schema(enum=list(get_args(PanelDisplay)))]


class SavedDashboard(Struct, array_like=True, frozen=True):
    """A tenant's dashboard. Every saved query that its panels name exists."""

    title: str
    panels: tuple[DashboardPanel, ...]
    revision: Count
    changed_at: Timestamp
    changed_by: str

    @property
    def size(self) -> int:
        """The size in bytes."""
        return _size(self.title) + sum(_size(each.title, each.query, each.sql) for each in self.panels)


class _DashboardRows(TenantNamedRows[TenantNameKey, SavedDashboard]):
    __slots__ = ()

    def references(self, state: State, tenant: str, kind: str, name: str | None) -> Iterable[Reference]:
        """Yield the saved queries that panels show."""
        for dashboard in self.names(tenant) if kind == "query" else ():
            for panel in self[tenant, dashboard].panels:
                yield Reference(panel.query, "dashboard", dashboard, is_required=True)


_COLUMNS: Final = "tenant TEXT, name TEXT, row BLOB"
SAVED_QUERIES: Final = Table(
    "analytics_queries", _COLUMNS, TenantNamedRows[TenantNameKey, SavedQuery], home="tenant", is_big=True
)
DASHBOARDS: Final = Table(
    "analytics_dashboards",
    _COLUMNS,
    _DashboardRows,
    home="tenant",
    is_big=True,
)


class PutSavedQuery(Command, frozen=True, tag=362):
    """Saves a query. Repeating the command changes nothing."""

    tenant: str
    name: str
    sql: str
    about: str
    by: str

    def apply(self, context: ApplyContext) -> SavedQuery:
        rows, key = SAVED_QUERIES.of(context.state), (self.tenant, self.name)
        known = rows.get(key)
        if known is not None and (known.sql, known.about) == (self.sql, self.about):
            return known
        saved = SavedQuery(self.sql, self.about, known.revision + 1 if known else 1, context.now, self.by)
        _check_quota(rows, key, saved.size, "saved queries", ("saved_queries_max", saved_queries_max))
        rows[key] = saved
        return saved

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putSavedQuery", self.name)


class DeleteSavedQuery(Command, frozen=True, tag=363):
    """Deletes a saved query, unless a dashboard uses it."""

    tenant: str
    name: str

    def apply(self, context: ApplyContext) -> None:
        check_unreferenced(context.state, self.tenant, "query", self.name)
        if SAVED_QUERIES.of(context.state).drop((self.tenant, self.name)) is None:
            raise Refusal("not_found", query_not_found_message(self.name))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteSavedQuery", self.name)


class PutDashboard(Command, frozen=True, tag=364):
    """Saves a dashboard. Repeating the command changes nothing."""

    tenant: str
    name: str
    title: str
    panels: tuple[DashboardPanel, ...]
    by: str

    def apply(self, context: ApplyContext) -> SavedDashboard:
        rows, key = DASHBOARDS.of(context.state), (self.tenant, self.name)
        for index, panel in enumerate(self.panels):
            if panel.query and (self.tenant, panel.query) not in SAVED_QUERIES.of(context.state):
                raise Refusal("not_found", f"panels[{index}].query: {query_not_found_message(panel.query)}")
        known = rows.get(key)
        if known is not None and (known.title, known.panels) == (self.title, self.panels):
            return known
        saved = SavedDashboard(
            self.title, self.panels, known.revision + 1 if known else 1, context.now, self.by
        )
        _check_quota(rows, key, saved.size, "dashboards", ("dashboards_max", dashboards_max))
        rows[key] = saved
        return saved

    def audit_description(self) -> AuditDescription:
        return AuditDescription("putDashboard", self.name)


class DeleteDashboard(Command, frozen=True, tag=365):
    """Deletes a dashboard, but not its saved queries."""

    tenant: str
    name: str

    def apply(self, context: ApplyContext) -> None:
        if DASHBOARDS.of(context.state).drop((self.tenant, self.name)) is None:
            raise Refusal("not_found", dashboard_not_found_message(self.name))

    def audit_description(self) -> AuditDescription:
        return AuditDescription("deleteDashboard", self.name)


def query_not_found_message(name: str) -> str:
    return f"there is no saved query {name!r}; `GET /v1/analytics/queries` lists them"


def dashboard_not_found_message(name: str) -> str:
    return f"there is no dashboard {name!r}; `GET /v1/analytics/dashboards` lists them"


def _size(*texts: str) -> int:
    return sum(len(text.encode()) for text in texts)


def _check_quota(
    rows: TenantNamedRows[TenantNameKey, Any],
    key: TenantNameKey,
    size: int,
    what: str,
    count_limit: tuple[str, int],
) -> None:
    others = [rows[key[0], name] for name in rows.names(key[0]) if name != key[1]]
    limit, count_max = count_limit
    if len(others) >= count_max:
        text = f"this tenant has {len(others)} {what} (limit: {limit}); delete some"
        raise Refusal("overloaded", text, limit=limit)
    if (size := size + sum(row.size for row in others)) > saved_bytes_max:
        text = f"the {what} of this tenant would use {size} bytes (limit: saved_bytes_max); delete some"
        raise Refusal("overloaded", text, limit="saved_bytes_max")
