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
from collections.abc import Mapping
from typing import Any, Final, TypedDict, Unpack, cast
from urllib.parse import quote

from thaiyyal._generated.analytics_queries import AnalyticsRequests, RowsFields
from thaiyyal._generated.analytics_queries import Column as Column
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode
from thaiyyal._transport.paging import pages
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


class Rows(RowsFields):
    """The result of a SQL query.

    Cells are JSON values. Timestamps are RFC 3339 strings, intervals are seconds, and NaN is None.
    """

    __slots__ = ()

    def dicts(self) -> list[dict[str, Any]]:
        """Return each row as a dict keyed by column name. If names repeat, the last column wins."""
        names = [column.name for column in self.columns]
        return [dict(zip(names, row, strict=True)) for row in self.rows]


class Analytics(AnalyticsFiles, AnalyticsRequests):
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

    async def workflows(self) -> JsonObject:
        """Return the `workflows` that have executions in the tables, including imported logs."""
        return await self._query_tables("GET", "workflows")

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

    # --- saved queries and dashboards

    async def _query_tables(self, method: str, path: str, body: Any = None, **given: object) -> JsonObject:
        query = {name: str(value) for name, value in given.items() if value is not None}
        return await query_tables(self._connection, method, f"/v1/analytics/{path}", query, body)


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
