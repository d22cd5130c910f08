"""`client.audit`: reads and exports the audit log.

    async with Client("10.0.0.1:7410") as client:
        records, more = await client.audit.list(who="ann", refused=True)

A record is a mapping with `number`, `at` (Unix time in milliseconds), `tenant`, `who`, `action` and further details.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import Any
from urllib.parse import quote, urlencode

from thaiyyal._generated.audit_log import AuditRequests
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal.api.audit.streams import StreamCalls

Record = Mapping[str, Any]


class AuditCalls(AuditRequests):
    """The methods of `client.audit`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection
        self.streams = StreamCalls(connection)

    async def list(
        self,
        *,
        who: str | None = None,
        action: str | None = None,
        target: str | None = None,
        tenant: str | None = None,
        refused: bool = False,
        partial: bool = False,
        since: float | None = None,
        until: float | None = None,
        limit: int = 50,
        cursor: str | None = None,
        partition: str | None = None,
    ) -> tuple[tuple[Record, ...], str | None]:
        """Return a page of records, newest first, and the cursor for the next page.

        Even a page with fewer than `limit` records can have a cursor. Each partition has its own log, and the default
        for `partition` is the one in which the tenant lives. With `partial`, the filters `who`, `action` and `target`
        match substrings in any case.
        """
        query = _query_params(
            who=who,
            action=action,
            target=target,
            tenant=tenant,
            since=since,
            until=until,
            cursor=cursor,
            partition=partition,
        )
        query |= (
            {"limit": str(limit)}
            | ({"refused": "1"} if refused else {})
            | ({"partial": "1"} if partial else {})
        )
        response = await self._connection.call("GET", "/v1/audit", query=query)
        return tuple(response["records"]), response["cursor"]

    def export(
        self,
        *,
        tenant: str | None = None,
        since: float | None = None,
        until: float | None = None,
        partition: str | None = None,
    ) -> AsyncIterator[bytes]:
        """Stream the audit log as signed lines, oldest record first.

        The export is complete only if the iterator ends without an error.
        """
        query = urlencode(_query_params(tenant=tenant, since=since, until=until, partition=partition))
        return self._connection.parts(f"/v1/audit:export{'?' if query else ''}{query}")

    def export_history(self, execution_id: str) -> AsyncIterator[bytes]:
        """Stream the events of an execution as signed lines, like `export`."""
        return self._connection.parts(f"/v1/executions/{quote(execution_id, safe='')}/history:export")

    async def status(self, *, partition: str | None = None) -> Mapping[str, Any]:
        """Return the status of the log: `segments`, `gone`, `outside_time`, `disk`, `archive` and `stamps`."""
        found: Mapping[str, Any] = await self._connection.call(
            "GET", "/v1/audit/status", query=_query_params(partition=partition)
        )
        return found

    async def prove(self, number: int, *, partition: str | None = None) -> Mapping[str, Any]:
        """Return an inclusion proof for a record. Save it as JSON to check it with `thaiyyal-node audit verify`."""
        found: Mapping[str, Any] = await self._connection.call(
            "GET", f"/v1/audit/records/{number:d}/proof", query=_query_params(partition=partition)
        )
        return found


def _query_params(**fields: str | float | None) -> dict[str, str]:
    return {
        name: f"{value:.3f}" if isinstance(value, float) else str(value)
        for name, value in fields.items()
        if value is not None
    }
