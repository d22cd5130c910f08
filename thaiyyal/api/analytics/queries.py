"""`client.analytics`: SQL queries and reports over finished executions.

    found = await client.analytics.sql("select count(*) from steps where workflow = $w", {"w": "order"})
    slower = await client.analytics.compare("order", versions=(3, 4))

Except for `Rows`, results are the JSON objects of the HTTP API. Results that are computed from the tables include
`complete_until` and `gaps`.

Select a period with `last` (`90m`, `7d`), or with `since` and `until` (`2026-11-01`, `2026-11-01T08:00+01:00`). The
default is the last 7 days. Export and import are in `files.py`.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, TypedDict, Unpack, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode
from thaiyyal._transport.paging import all_items, pages
from thaiyyal.api.analytics.files import AnalyticsFiles

JsonObject = Mapping[str, Any]

_RESPONSE_TIMEOUT_S: Final = 60.0  # a query waits for its turn and for a process, and may then run for 30 s
_RETRY_WINDOW_S: Final = 10.0
"""A query is retried only if its response is lost within this time.

A later loss may be a timeout in the client or a proxy, which a retry would hit again.
"""
_PROCESS_LOST: Final = "query_process"
"""The `limit` field of a 503 response for a query that crashed its process. A retry would crash too."""
_PAGE_SIZE: Final = "100"


class Period(TypedDict, total=False):
    """Selects executions by the time they ended, and optionally by workflow `version`."""

    last: str | None
    since: str | None
    until: str | None
    version: int | None


@dataclass(frozen=True, slots=True)
class Column:
    """A column of a query result. `type` is the DuckDB type name."""

    name: str
    type: str


@dataclass(frozen=True, slots=True)
class Rows:
    """The result of a SQL query.

    Cells are JSON values. Timestamps are RFC 3339 strings, intervals are seconds, and NaN is None.
    """

    columns: tuple[Column, ...]
    rows: Sequence[Sequence[Any]]
    complete_until: str
    gaps: Sequence[Mapping[str, str]]
    node: str
    withheld: Sequence[Mapping[str, Any]] = ()  # facts that are NULL in some rows because of encrypted data

    def dicts(self) -> list[dict[str, Any]]:
        """Return each row as a dict keyed by column name. If names repeat, the last column wins."""
        names = [column.name for column in self.columns]
        return [dict(zip(names, row, strict=True)) for row in self.rows]


class Analytics(AnalyticsFiles):
    """The methods of `client.analytics`. Each can raise `ApiError` or `Unreachable`.

    A query is not retried if it hit a limit, crashed its process, or lost its response after a long wait.
    """

    async def sql(
        self, sql: str, params: Mapping[str, Any] | None = None, *, all_tenants: bool = False
    ) -> Rows:
        """Run one SELECT statement in the DuckDB dialect.

        `params` holds the values of the `$name` placeholders. The call can fail with `query_invalid` or `too_large`.
        """
        body = {"sql": sql, "params": dict(params or {}), "all_tenants": all_tenants}
        return decode(Rows, await self._query_tables("POST", "sql", body=body))

    async def tables(self) -> tuple[JsonObject, ...]:
        """List the analytics tables, each with `name`, `about` and `columns`."""
        return tuple((await self._connection.call("GET", "/v1/analytics/tables"))["tables"])

    async def workflows(self) -> JsonObject:
        """Return the `workflows` that have executions in the tables, including imported logs."""
        return await self._query_tables("GET", "workflows")

    async def status(self) -> tuple[JsonObject, ...]:
        """Return the status of the analytics tables on each voter."""
        return tuple((await self._connection.call("GET", "/v1/analytics/status"))["voters"])

    async def time(self, workflow: str, **period: Unpack[Period]) -> JsonObject:
        """Break down the time spent on the critical path into `kinds`, `steps`, `series` and `slowest`."""
        return await self._query_tables("GET", "time", workflow=workflow, **period)

    async def paths(self, workflow: str, *, limit: int | None = None, **period: Unpack[Period]) -> JsonObject:
        """Return the paths that executions took: the `limit` most frequent `variants`, and the rest as `rare`."""
        return await self._query_tables("GET", "paths", workflow=workflow, limit=limit, **period)

    async def compare(
        self,
        workflow: str,
        *,
        versions: tuple[int, int] | None = None,
        periods: tuple[str, str] | None = None,
        **period: Unpack[Period],
    ) -> JsonObject:
        """Compare two `versions` or two `periods` of a workflow.

        A period is written as `2026-11`, `2026-W48` or `2026-11-01..2026-11-07`. By default, the selected period is
        compared with the preceding one of the same length. Each difference is `b` minus `a`, and has an interval and a
        `verdict`.
        """
        sides = {"versions": _join_pair(versions), "periods": _join_pair(periods)}
        return await self._query_tables("GET", "comparison", None, workflow=workflow, **sides, **period)

    async def anomalies(
        self, workflow: str | None = None, *, limit: int | None = None, **period: Unpack[Period]
    ) -> JsonObject:
        """Find the hours in which a step was slower or failed more often than at the same hour of earlier weeks."""
        return await self._query_tables("GET", "anomalies", workflow=workflow, limit=limit, **period)

    # --- SLOs

    async def slos(self, *, all_tenants: bool = False) -> JsonObject:
        """Return all SLOs as `items`, each with its status (`standing`) and its last `breach`."""
        query = {"limit": _PAGE_SIZE, "all_tenants": "1" if all_tenants else None}
        responses = pages(lambda cursor: self._query_tables("GET", "goals", None, cursor=cursor, **query))
        first = await anext(responses)
        items, gaps = list(first["items"]), list(first["gaps"])
        async for page in responses:
            items += page["items"]
            gaps += [gap for gap in page["gaps"] if gap not in gaps]
        return {
            "items": items,
            "complete_until": first["complete_until"],
            "gaps": gaps,
            "node": first["node"],
        }

    async def slo(self, name: str) -> JsonObject:
        """Return an SLO, or fail with `not_found`."""
        return await self._query_tables("GET", _item_path("goals", name))

    async def put_slo(
        self,
        name: str,
        *,
        share: float,
        within_s: float | None = None,
        over_s: float | None = None,
        notify: str | None = None,
        workflow: str | None = None,
    ) -> JsonObject:
        """Create or replace an SLO for `workflow`, which defaults to `name`.

        The fraction `share` (such as 0.99) of the executions in the last `over_s` seconds (28 days by default) must
        complete, and must do so within `within_s` if that is set. The workflow `notify` is started once for each
        breach.
        """
        given = {"within_s": within_s, "over_s": over_s, "notify": notify, "workflow": workflow}
        body = {"share": share} | {field: value for field, value in given.items() if value is not None}
        return await self._put("goals", name, body)

    async def delete_slo(self, name: str) -> None:
        """Delete an SLO, or fail with `not_found`."""
        await self._connection.call("DELETE", f"/v1/analytics/{_item_path('goals', name)}")

    # --- saved queries and dashboards

    async def queries(self) -> tuple[JsonObject, ...]:
        """List all saved queries, sorted by name."""
        return await self._list_all("queries")

    async def query(self, name: str) -> JsonObject:
        """Return a saved query, or fail with `not_found`. To run it, pass its `sql` field to `sql()`."""
        return cast(
            JsonObject, await self._connection.call("GET", f"/v1/analytics/{_item_path('queries', name)}")
        )

    async def put_query(self, name: str, sql: str, *, about: str = "") -> JsonObject:
        """Validate and save a query without running it. An invalid query fails with `query_invalid`."""
        return await self._put("queries", name, {"sql": sql, "about": about})

    async def delete_query(self, name: str) -> None:
        """Delete a saved query. This fails with `conflict` while a dashboard uses it."""
        await self._connection.call("DELETE", f"/v1/analytics/{_item_path('queries', name)}")

    async def dashboards(self) -> tuple[JsonObject, ...]:
        """List all dashboards, sorted by name."""
        return await self._list_all("dashboards")

    async def dashboard(self, name: str) -> JsonObject:
        """Return a dashboard, or fail with `not_found`."""
        return cast(
            JsonObject, await self._connection.call("GET", f"/v1/analytics/{_item_path('dashboards', name)}")
        )

    async def put_dashboard(self, name: str, panels: Sequence[JsonObject], *, title: str = "") -> JsonObject:
        """Create or replace a dashboard.

        Each panel has a `title`, either `query` (the name of a saved query) or `sql`, and `show` (`table`, `bars`,
        `lines` or `number`).
        """
        return await self._put("dashboards", name, {"title": title, "panels": list(panels)})

    async def delete_dashboard(self, name: str) -> None:
        """Delete a dashboard, but not the saved queries that it uses."""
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
        return tuple(await all_items(self._connection, f"/v1/analytics/{kind}", {"limit": _PAGE_SIZE}))


async def query_tables(
    connection: ClusterConnection, method: str, path: str, query: Mapping[str, str], body: Any = None
) -> JsonObject:
    """Send a request that makes the node query the analytics tables. See `Analytics` for the retry rules."""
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
