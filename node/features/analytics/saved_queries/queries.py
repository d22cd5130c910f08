"""Leader queries and mutations for saved queries and dashboards."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.authorization.caller import current_caller, resolve_actor
from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.leader.versions.definition_checks import may_read_all
from node.coordinator.state.commands import Command
from node.errors import Forbidden, NotFound
from node.features.analytics.saved_queries import state
from node.features.analytics.saved_queries.named_rows import TenantNamedRows, TenantNameKey
from node.features.analytics.saved_queries.state import (
    DASHBOARDS,
    SAVED_QUERIES,
    DashboardPanel,
    SavedDashboard,
    SavedQuery,
)

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = [
    "DeleteDashboardMutation",
    "DeleteSavedQueryMutation",
    "GetDashboard",
    "GetSavedQuery",
    "ListDashboards",
    "ListSavedQueries",
    "PutDashboardMutation",
    "PutSavedQueryMutation",
]


_METHOD: Final = "engine.analytics"


class GetSavedQuery(Query[SavedQuery], frozen=True, tag=11):
    """Gets a saved query. Raises NotFound."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator) -> SavedQuery:
        if (found := SAVED_QUERIES.of(leader.state).get((self.tenant, self.name))) is None:
            raise NotFound(state.query_not_found_message(self.name))
        return found


class ListSavedQueries(Query[list[tuple[str, SavedQuery]]], frozen=True, tag=12):
    """Lists a page of saved queries, sorted by name."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    after: str
    limit: int

    async def execute(self, leader: Coordinator) -> list[tuple[str, SavedQuery]]:
        return _page(SAVED_QUERIES.of(leader.state), self.tenant, self.after, self.limit)


class GetDashboard(Query[SavedDashboard], frozen=True, tag=13):
    """Gets a dashboard. Raises NotFound."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator) -> SavedDashboard:
        if (found := DASHBOARDS.of(leader.state).get((self.tenant, self.name))) is None:
            raise NotFound(state.dashboard_not_found_message(self.name))
        return found


class ListDashboards(Query[list[tuple[str, SavedDashboard]]], frozen=True, tag=14):
    """Lists a page of dashboards, sorted by name."""

    method = _METHOD
    allowed_callers = "any node"
    tenant: str
    after: str
    limit: int

    async def execute(self, leader: Coordinator) -> list[tuple[str, SavedDashboard]]:
        return _page(DASHBOARDS.of(leader.state), self.tenant, self.after, self.limit)


class PutSavedQueryMutation(Mutation[SavedQuery], frozen=True, tag=362):
    """Saves a query. Raises Forbidden or Overloaded."""

    allowed_callers = "any node"
    is_remembered = False
    tenant: str
    name: str
    sql: str
    about: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> SavedQuery:
        caller = current_caller()
        if caller is not None and not may_read_all(leader.authorizer, caller):
            raise Forbidden(
                "an analytics step runs a saved query on the executions of all workflows, but "
                f"{caller.subject} may not read all of them; put the SQL into a dashboard panel instead, or "
                "ask someone who may read all workflows to save it"
            )
        command = state.PutSavedQuery(self.tenant, self.name, self.sql, self.about, resolve_actor()[0])
        saved: SavedQuery = await leader.commands.propose(command, size=len((self.sql + self.about).encode()))
        return saved


class DeleteSavedQueryMutation(Mutation[None], frozen=True, tag=363):
    """Deletes a saved query. Raises NotFound or Conflict."""

    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await leader.dependents.check_unused(self.tenant, "query", self.name)
        await _delete(leader, state.DeleteSavedQuery(self.tenant, self.name), in_doubt)


class PutDashboardMutation(Mutation[SavedDashboard], frozen=True, tag=364):
    """Saves a dashboard. Raises NotFound or Overloaded."""

    allowed_callers = "any node"
    is_remembered = False
    tenant: str
    name: str
    title: str
    panels: tuple[DashboardPanel, ...]

    async def execute(self, leader: Coordinator, in_doubt: bool) -> SavedDashboard:
        command = state.PutDashboard(self.tenant, self.name, self.title, self.panels, resolve_actor()[0])
        size = SavedDashboard(self.title, self.panels, 0, 0.0, "").size
        saved: SavedDashboard = await leader.commands.propose(command, size=size)
        return saved


class DeleteDashboardMutation(Mutation[None], frozen=True, tag=365):
    """Deletes a dashboard. Raises NotFound."""

    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        await _delete(leader, state.DeleteDashboard(self.tenant, self.name), in_doubt)


def _page[R](
    rows: TenantNamedRows[TenantNameKey, R], tenant: str, after: str, limit: int
) -> list[tuple[str, R]]:
    return [(name, rows[tenant, name]) for name in rows.names(tenant) if name > after][:limit]


async def _delete(leader: Coordinator, command: Command, in_doubt: bool) -> None:
    try:
        await leader.commands.propose(command)
    except NotFound:
        if not in_doubt:
            raise
