"""Saved queries and dashboards. Act when full: refuse. The bounds decide inside `apply`: another number is another
rule."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from node.coordinator.state.commands import Command, Told
from node.coordinator.state.levels import ANALYTICS_LEVEL
from node.coordinator.state.moment import Moment
from node.coordinator.state.refusal import Refusal
from node.coordinator.state.tables import Table
from node.features.analytics.saved.named import Key, Named

__all__ = ["DASHBOARDS", "QUERIES", "DeleteDashboard", "DeleteQuery", "PutDashboard", "PutQuery"]

saved_queries_max: Final = 200
"""Of a tenant, as the next two."""
dashboards_max: Final = 50
saved_bytes_max: Final = 2 * 1024 * 1024
"""Of its queries, and again of its dashboards."""
_NAMED_MAX: Final = 5


class Query(Struct, array_like=True, frozen=True, gc=False):
    """It belongs to a tenant. Whoever runs it sees their own rows; a step those of all workflows."""

    sql: str
    about: str
    revision: int
    changed_at: float
    changed_by: str

    @property
    def size(self) -> int:
        """In bytes."""
        return _size(self.sql, self.about)


class Panel(Struct, array_like=True, frozen=True, gc=False):
    """It has the name of a saved `query`, or its own `sql`."""

    title: str
    query: str
    sql: str
    show: str


class Dashboard(Struct, array_like=True, frozen=True):
    """It belongs to a tenant, and the queries that its panels name are there."""

    title: str
    panels: tuple[Panel, ...]
    revision: int
    changed_at: float
    changed_by: str

    @property
    def size(self) -> int:
        """In bytes."""
        return _size(self.title) + sum(_size(each.title, each.query, each.sql) for each in self.panels)


_COLUMNS: Final = "tenant TEXT, name TEXT, row BLOB"
QUERIES: Final = Table("analytics_queries", _COLUMNS, Named[Key, Query], home="tenant", is_big=True)
DASHBOARDS: Final = Table("analytics_dashboards", _COLUMNS, Named[Key, Dashboard], home="tenant", is_big=True)


class PutQuery(Command, frozen=True, tag=362):
    """Keep a query. The same again changes nothing."""

    feature_level = ANALYTICS_LEVEL
    tenant: str
    name: str
    sql: str
    about: str
    by: str

    def apply(self, at: Moment) -> Query:
        rows, key = QUERIES.of(at.state), (self.tenant, self.name)
        known = rows.get(key)
        if known is not None and (known.sql, known.about) == (self.sql, self.about):
            return known
        made = Query(self.sql, self.about, known.revision + 1 if known else 1, at.now, self.by)
        _check_room(rows, key, made.size, "saved queries", ("saved_queries_max", saved_queries_max))
        rows[key] = made
        return made

    def told(self) -> Told:
        return Told("putSavedQuery", self.name)


class DeleteQuery(Command, frozen=True, tag=363):
    """Forget one that no dashboard shows."""

    feature_level = ANALYTICS_LEVEL
    tenant: str
    name: str

    def apply(self, at: Moment) -> None:
        dashboards = DASHBOARDS.of(at.state)
        showing = [
            name
            for name in dashboards.names(self.tenant)
            if any(panel.query == self.name for panel in dashboards[self.tenant, name].panels)
        ]
        if showing:
            more = f" and {len(showing) - _NAMED_MAX} more" if len(showing) > _NAMED_MAX else ""
            text = (
                f"the query {self.name!r} is shown by the dashboard {', '.join(showing[:_NAMED_MAX])}{more}"
            )
            raise Refusal("conflict", f"{text}; take its panels out first, or give them their own sql")
        if QUERIES.of(at.state).drop((self.tenant, self.name)) is None:
            raise Refusal("not_found", no_query(self.name))

    def told(self) -> Told:
        return Told("deleteSavedQuery", self.name)


class PutDashboard(Command, frozen=True, tag=364):
    """Keep a dashboard. The same again changes nothing."""

    feature_level = ANALYTICS_LEVEL
    tenant: str
    name: str
    title: str
    panels: tuple[Panel, ...]
    by: str

    def apply(self, at: Moment) -> Dashboard:
        rows, key = DASHBOARDS.of(at.state), (self.tenant, self.name)
        for place, panel in enumerate(self.panels):
            if panel.query and (self.tenant, panel.query) not in QUERIES.of(at.state):
                raise Refusal("not_found", f"panels[{place}].query: {no_query(panel.query)}")
        known = rows.get(key)
        if known is not None and (known.title, known.panels) == (self.title, self.panels):
            return known
        made = Dashboard(self.title, self.panels, known.revision + 1 if known else 1, at.now, self.by)
        _check_room(rows, key, made.size, "dashboards", ("dashboards_max", dashboards_max))
        rows[key] = made
        return made

    def told(self) -> Told:
        return Told("putDashboard", self.name)


class DeleteDashboard(Command, frozen=True, tag=365):
    """Forget one. Its queries stay."""

    feature_level = ANALYTICS_LEVEL
    tenant: str
    name: str

    def apply(self, at: Moment) -> None:
        if DASHBOARDS.of(at.state).drop((self.tenant, self.name)) is None:
            raise Refusal("not_found", no_dashboard(self.name))

    def told(self) -> Told:
        return Told("deleteDashboard", self.name)


def no_query(name: str) -> str:
    """What is said of one that is not there."""
    return f"there is no saved query {name!r}; `GET /v1/analytics/queries` lists them"


def no_dashboard(name: str) -> str:
    """The same."""
    return f"there is no dashboard {name!r}; `GET /v1/analytics/dashboards` lists them"


def _size(*texts: str) -> int:
    return sum(len(text.encode()) for text in texts)


def _check_room(rows: Named[Key, Any], key: Key, size: int, what: str, most: tuple[str, int]) -> None:
    others = [rows[key[0], name] for name in rows.names(key[0]) if name != key[1]]
    limit, count_max = most
    if len(others) >= count_max:
        text = f"this tenant has {len(others)} {what} (limit: {limit}); delete some"
        raise Refusal("overloaded", text, limit=limit)
    if (size := size + sum(row.size for row in others)) > saved_bytes_max:
        text = f"the {what} of this tenant would have {size} bytes (limit: saved_bytes_max); delete some"
        raise Refusal("overloaded", text, limit="saved_bytes_max")
