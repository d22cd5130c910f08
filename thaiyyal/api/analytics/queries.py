"""Executions that have ended, as tables: `client.analytics`. Export and import are in analytics_files.py.

    found = await client.analytics.sql("select count(*) from steps where workflow = $w", {"w": "order"})
    slower = await client.analytics.compare("order", versions=(3, 4))

Answers are the objects of the HTTP API, but for `Rows`. What is made of the tables has `complete_until` and `gaps`.
A period is `last` (`90m`, `7d`), or `since` and `until` (`2026-11-01`, `2026-11-01T08:00+01:00`); without one 7 days.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypedDict, Unpack, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.analytics.files import AnalyticsFiles, SyncAnalyticsFiles

JsonObject = Mapping[str, Any]

_RESPONSE_TIMEOUT_S: Final = 60.0  # a query waits for its turn and for a process, and then has 30 s
_RETRY_WINDOW_S: Final = 10.0
"""An answer that is lost later may have been too long in coming, for us or for a proxy, and would be so again."""
_PROCESS_LOST: Final = "query_process"
"""The `limit` of a 503 for a query that has ended its process: another would end the same way."""
_PAGE_SIZE: Final = "100"


class Period(TypedDict, total=False):
    """In which executions have ended. `version`: only those of this one."""

    last: str | None
    since: str | None
    until: str | None
    version: int | None


@dataclass(frozen=True, slots=True)
class Column:
    """`type` as DuckDB calls it."""

    name: str
    type: str


@dataclass(frozen=True, slots=True)
class Rows:
    """The answer to a query. Cells are JSON: a time is RFC 3339 text, an interval seconds, NaN is None."""

    columns: tuple[Column, ...]
    rows: Sequence[Sequence[Any]]
    complete_until: str
    gaps: Sequence[Mapping[str, str]]
    node: str
    withheld: Sequence[Mapping[str, Any]] = ()  # facts that are NULL in some rows because of encrypted data

    def dicts(self) -> list[dict[str, Any]]:
        """Each row by the names of the columns; of two with one name the last counts."""
        names = [column.name for column in self.columns]
        return [dict(zip(names, row, strict=True)) for row in self.rows]


class Analytics(AnalyticsFiles):
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client.

    A query is not sent again when it has met one of its limits, has ended its process, or has lost its answer
    after a long time.
    """

    async def sql(
        self, sql: str, params: Mapping[str, Any] | None = None, *, all_tenants: bool = False
    ) -> Rows:
        """One SELECT in the dialect of DuckDB; `params` has what `$name` stands for. `query_invalid`, `too_large`."""
        body = {"sql": sql, "params": dict(params or {}), "all_tenants": all_tenants}
        response = await self._query_tables("POST", "sql", body=body)
        columns = tuple(Column(each["name"], each["type"]) for each in response["columns"])
        about = response["complete_until"], response["gaps"], response["node"], response.get("withheld", ())
        return Rows(columns, response["rows"], *about)

    async def tables(self) -> tuple[JsonObject, ...]:
        """Each with `name`, `about` and `columns`."""
        return tuple((await self._connection.call("GET", "/v1/analytics/tables"))["tables"])

    async def workflows(self) -> JsonObject:
        """`workflows`: those that the tables have executions of, imported logs too."""
        return await self._query_tables("GET", "workflows")

    async def status(self) -> tuple[JsonObject, ...]:
        """How the tables are on each voter."""
        return tuple((await self._connection.call("GET", "/v1/analytics/status"))["voters"])

    async def time(self, workflow: str, **period: Unpack[Period]) -> JsonObject:
        """Where the time goes along the critical path: `kinds`, `steps`, `series`, `slowest`."""
        return await self._query_tables("GET", "time", workflow=workflow, **period)

    async def paths(self, workflow: str, *, limit: int | None = None, **period: Unpack[Period]) -> JsonObject:
        """Which ways executions took: the `limit` most frequent `variants`, and the `rare` ones together."""
        return await self._query_tables("GET", "paths", workflow=workflow, limit=limit, **period)

    async def compare(
        self,
        workflow: str,
        *,
        versions: tuple[int, int] | None = None,
        periods: tuple[str, str] | None = None,
        **period: Unpack[Period],
    ) -> JsonObject:
        """Two `versions`, or two `periods` (`2026-11`, `2026-W48`, `2026-11-01..2026-11-07`); else the period against
        one as long before it. Each difference is `b` less `a`, with an interval and a `verdict`."""
        sides = {"versions": _join_pair(versions), "periods": _join_pair(periods)}
        return await self._query_tables("GET", "comparison", None, workflow=workflow, **sides, **period)

    async def anomalies(
        self, workflow: str | None = None, *, limit: int | None = None, **period: Unpack[Period]
    ) -> JsonObject:
        """Hours in which a step was slower, or failed more often, than in the same hours of the weeks before."""
        return await self._query_tables("GET", "anomalies", workflow=workflow, limit=limit, **period)

    # --- goals

    async def goals(self, *, all_tenants: bool = False) -> JsonObject:
        """`items`: all goals, each with its `standing` and its last `breach`."""
        query = {"limit": _PAGE_SIZE, "all_tenants": "1" if all_tenants else None}
        first = page = await self._query_tables("GET", "goals", None, **query)
        items, gaps = list(first["items"]), list(first["gaps"])
        while page["cursor"] is not None:
            page = await self._query_tables("GET", "goals", None, cursor=page["cursor"], **query)
            items += page["items"]
            gaps += [gap for gap in page["gaps"] if gap not in gaps]
        return {
            "items": items,
            "complete_until": first["complete_until"],
            "gaps": gaps,
            "node": first["node"],
        }

    async def goal(self, name: str) -> JsonObject:
        """`not_found` without one."""
        return await self._query_tables("GET", _item_path("goals", name))

    async def put_goal(
        self,
        name: str,
        *,
        share: float,
        within_s: float | None = None,
        over_s: float | None = None,
        notify: str | None = None,
        workflow: str | None = None,
    ) -> JsonObject:
        """`share` (0.99) of the executions of `workflow`, or else of `name`, in the last `over_s` (28 days) complete
        within `within_s`, or at all. The workflow `notify` is started once for each breach."""
        given = {"within_s": within_s, "over_s": over_s, "notify": notify, "workflow": workflow}
        body = {"share": share} | {field: value for field, value in given.items() if value is not None}
        return await self._put("goals", name, body)

    async def delete_goal(self, name: str) -> None:
        """`not_found` without one."""
        await self._connection.call("DELETE", f"/v1/analytics/{_item_path('goals', name)}")

    # --- saved queries and dashboards

    async def queries(self) -> tuple[JsonObject, ...]:
        """All saved queries, by name."""
        return await self._list_all("queries")

    async def query(self, name: str) -> JsonObject:
        """Its `sql` is for the method `sql`. `not_found` without one."""
        return cast(
            JsonObject, await self._connection.call("GET", f"/v1/analytics/{_item_path('queries', name)}")
        )

    async def put_query(self, name: str, sql: str, *, about: str = "") -> JsonObject:
        """It is checked, and not run: `query_invalid`."""
        return await self._put("queries", name, {"sql": sql, "about": about})

    async def delete_query(self, name: str) -> None:
        """`conflict` while a dashboard shows it."""
        await self._connection.call("DELETE", f"/v1/analytics/{_item_path('queries', name)}")

    async def dashboards(self) -> tuple[JsonObject, ...]:
        """All dashboards, by name."""
        return await self._list_all("dashboards")

    async def dashboard(self, name: str) -> JsonObject:
        """`not_found` without one."""
        return cast(
            JsonObject, await self._connection.call("GET", f"/v1/analytics/{_item_path('dashboards', name)}")
        )

    async def put_dashboard(self, name: str, panels: Sequence[JsonObject], *, title: str = "") -> JsonObject:
        """A panel has `title`; `query`, the name of a saved one, or `sql`; and `show`: table, bars, lines, number."""
        return await self._put("dashboards", name, {"title": title, "panels": list(panels)})

    async def delete_dashboard(self, name: str) -> None:
        """The saved queries that it shows stay."""
        await self._connection.call("DELETE", f"/v1/analytics/{_item_path('dashboards', name)}")

    async def _query_tables(self, method: str, path: str, body: Any = None, **given: object) -> JsonObject:
        query = {name: str(value) for name, value in given.items() if value is not None}
        return await query_tables(self._connection, method, f"/v1/analytics/{path}", query, body)

    async def _put(self, kind: str, name: str, body: JsonObject) -> JsonObject:
        path = f"/v1/analytics/{_item_path(kind, name)}"
        response = await self._connection.call(
            "PUT", path, body=body, answer_s=_RESPONSE_TIMEOUT_S, not_repeated=_PROCESS_LOST
        )
        return cast(JsonObject, response)

    async def _list_all(self, kind: str) -> tuple[JsonObject, ...]:
        items: list[JsonObject] = []
        query = {"limit": _PAGE_SIZE}
        while True:
            page = await self._connection.call("GET", f"/v1/analytics/{kind}", query=query)
            items += page["items"]
            if page["cursor"] is None:
                return tuple(items)
            query["cursor"] = page["cursor"]


class SyncAnalytics(SyncAnalyticsFiles):
    """The methods of `Analytics`, blocking."""

    def __init__(self, calls: Analytics, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        super().__init__(calls, wait)
        self._calls = calls

    def sql(self, sql: str, params: Mapping[str, Any] | None = None, *, all_tenants: bool = False) -> Rows:
        """See Analytics.sql."""
        return cast(Rows, self._wait(self._calls.sql(sql, params, all_tenants=all_tenants)))

    def tables(self) -> tuple[JsonObject, ...]:
        """See Analytics.tables."""
        return cast(tuple[JsonObject, ...], self._wait(self._calls.tables()))

    def workflows(self) -> JsonObject:
        """See Analytics.workflows."""
        return cast(JsonObject, self._wait(self._calls.workflows()))

    def status(self) -> tuple[JsonObject, ...]:
        """See Analytics.status."""
        return cast(tuple[JsonObject, ...], self._wait(self._calls.status()))

    def time(self, workflow: str, **options: Any) -> JsonObject:
        """See Analytics.time."""
        return cast(JsonObject, self._wait(self._calls.time(workflow, **options)))

    def paths(self, workflow: str, **options: Any) -> JsonObject:
        """See Analytics.paths."""
        return cast(JsonObject, self._wait(self._calls.paths(workflow, **options)))

    def compare(self, workflow: str, **options: Any) -> JsonObject:
        """See Analytics.compare."""
        return cast(JsonObject, self._wait(self._calls.compare(workflow, **options)))

    def anomalies(self, workflow: str | None = None, **options: Any) -> JsonObject:
        """See Analytics.anomalies."""
        return cast(JsonObject, self._wait(self._calls.anomalies(workflow, **options)))

    def goals(self, *, all_tenants: bool = False) -> JsonObject:
        """See Analytics.goals."""
        return cast(JsonObject, self._wait(self._calls.goals(all_tenants=all_tenants)))

    def goal(self, name: str) -> JsonObject:
        """See Analytics.goal."""
        return cast(JsonObject, self._wait(self._calls.goal(name)))

    def put_goal(self, name: str, **terms: Any) -> JsonObject:
        """See Analytics.put_goal."""
        return cast(JsonObject, self._wait(self._calls.put_goal(name, **terms)))

    def delete_goal(self, name: str) -> None:
        """See Analytics.delete_goal."""
        self._wait(self._calls.delete_goal(name))

    def queries(self) -> tuple[JsonObject, ...]:
        """See Analytics.queries."""
        return cast(tuple[JsonObject, ...], self._wait(self._calls.queries()))

    def query(self, name: str) -> JsonObject:
        """See Analytics.query."""
        return cast(JsonObject, self._wait(self._calls.query(name)))

    def put_query(self, name: str, sql: str, *, about: str = "") -> JsonObject:
        """See Analytics.put_query."""
        return cast(JsonObject, self._wait(self._calls.put_query(name, sql, about=about)))

    def delete_query(self, name: str) -> None:
        """See Analytics.delete_query."""
        self._wait(self._calls.delete_query(name))

    def dashboards(self) -> tuple[JsonObject, ...]:
        """See Analytics.dashboards."""
        return cast(tuple[JsonObject, ...], self._wait(self._calls.dashboards()))

    def dashboard(self, name: str) -> JsonObject:
        """See Analytics.dashboard."""
        return cast(JsonObject, self._wait(self._calls.dashboard(name)))

    def put_dashboard(self, name: str, panels: Sequence[JsonObject], *, title: str = "") -> JsonObject:
        """See Analytics.put_dashboard."""
        return cast(JsonObject, self._wait(self._calls.put_dashboard(name, panels, title=title)))

    def delete_dashboard(self, name: str) -> None:
        """See Analytics.delete_dashboard."""
        self._wait(self._calls.delete_dashboard(name))


async def query_tables(
    connection: ClusterConnection, method: str, path: str, query: Mapping[str, str], body: Any = None
) -> JsonObject:
    """A call that the node answers by a query of the tables; `Analytics` says when it is sent again."""
    sent = time.monotonic()

    async def is_within_retry_window() -> bool:
        return time.monotonic() - sent < _RETRY_WINDOW_S

    response = await connection.call(
        method,
        path,
        query=query,
        body=body,
        answer_s=_RESPONSE_TIMEOUT_S,
        repeatable=is_within_retry_window,
        not_repeated=_PROCESS_LOST,
    )
    return cast(JsonObject, response)


def _item_path(kind: str, name: str) -> str:
    return f"{kind}/{quote(name, safe='')}"


def _join_pair(sides: tuple[object, object] | None) -> str | None:
    return None if sides is None else f"{sides[0]},{sides[1]}"
