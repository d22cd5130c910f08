"""What the leader is asked about saved queries and dashboards."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeVar

from node.caller import current_caller, who_asks
from node.cluster.questions import Change, Question
from node.coordinator.leader.registry import reads_all
from node.coordinator.state.commands import Command
from node.errors import Forbidden, NotFound
from node.features.analytics.saved import state
from node.features.analytics.saved.named import Key, Named
from node.features.analytics.saved.state import DASHBOARDS, QUERIES, Dashboard, Panel, Query

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = [
    "DeleteDashboard",
    "DeleteQuery",
    "GetDashboard",
    "GetQuery",
    "ListDashboards",
    "ListQueries",
    "PutDashboard",
    "PutQuery",
]

R = TypeVar("R")

_METHOD: Final = "engine.analytics"


class GetQuery(Question[Query], frozen=True, tag=11):
    """Raises NotFound."""

    method = _METHOD
    asked_by = "any node"
    tenant: str
    name: str

    async def answer(self, leader: Coordinator) -> Query:
        if (found := QUERIES.of(leader.state).get((self.tenant, self.name))) is None:
            raise NotFound(state.no_query(self.name))
        return found


class ListQueries(Question[list[tuple[str, Query]]], frozen=True, tag=12):
    """By name."""

    method = _METHOD
    asked_by = "any node"
    tenant: str
    after: str
    limit: int

    async def answer(self, leader: Coordinator) -> list[tuple[str, Query]]:
        return _page(QUERIES.of(leader.state), self.tenant, self.after, self.limit)


class GetDashboard(Question[Dashboard], frozen=True, tag=13):
    """Raises NotFound."""

    method = _METHOD
    asked_by = "any node"
    tenant: str
    name: str

    async def answer(self, leader: Coordinator) -> Dashboard:
        if (found := DASHBOARDS.of(leader.state).get((self.tenant, self.name))) is None:
            raise NotFound(state.no_dashboard(self.name))
        return found


class ListDashboards(Question[list[tuple[str, Dashboard]]], frozen=True, tag=14):
    """By name."""

    method = _METHOD
    asked_by = "any node"
    tenant: str
    after: str
    limit: int

    async def answer(self, leader: Coordinator) -> list[tuple[str, Dashboard]]:
        return _page(DASHBOARDS.of(leader.state), self.tenant, self.after, self.limit)


class PutQuery(Change[Query], frozen=True, tag=362):
    """Raises Forbidden and Overloaded."""

    asked_by = "any node"
    is_remembered = False
    tenant: str
    name: str
    sql: str
    about: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> Query:
        caller = current_caller()
        if caller is not None and not reads_all(leader, caller):
            raise Forbidden(
                f"an analytics step runs a saved query on the executions of all workflows, and {caller.subject} may "
                "not read all of them; put the SQL into the panel of a dashboard, or ask somebody who may"
            )
        command = state.PutQuery(self.tenant, self.name, self.sql, self.about, who_asks()[0])
        kept: Query = await leader.propose(command, size=len((self.sql + self.about).encode()))
        return kept


class DeleteQuery(Change[None], frozen=True, tag=363):
    """Raises NotFound, Conflict."""

    asked_by = "any node"
    tenant: str
    name: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        await _delete(leader, state.DeleteQuery(self.tenant, self.name), in_doubt)


class PutDashboard(Change[Dashboard], frozen=True, tag=364):
    """Raises NotFound, Overloaded."""

    asked_by = "any node"
    is_remembered = False
    tenant: str
    name: str
    title: str
    panels: tuple[Panel, ...]

    async def answer(self, leader: Coordinator, in_doubt: bool) -> Dashboard:
        command = state.PutDashboard(self.tenant, self.name, self.title, self.panels, who_asks()[0])
        size = Dashboard(self.title, self.panels, 0, 0.0, "").size
        kept: Dashboard = await leader.propose(command, size=size)
        return kept


class DeleteDashboard(Change[None], frozen=True, tag=365):
    """Raises NotFound."""

    asked_by = "any node"
    tenant: str
    name: str

    async def answer(self, leader: Coordinator, in_doubt: bool) -> None:
        await _delete(leader, state.DeleteDashboard(self.tenant, self.name), in_doubt)


def _page(rows: Named[Key, R], tenant: str, after: str, limit: int) -> list[tuple[str, R]]:
    return [(name, rows[tenant, name]) for name in rows.names(tenant) if name > after][:limit]


async def _delete(leader: Coordinator, command: Command, in_doubt: bool) -> None:
    try:
        await leader.propose(command)
    except NotFound:
        if not in_doubt:
            raise
