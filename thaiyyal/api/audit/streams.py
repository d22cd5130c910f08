"""`client.audit.streams`: forwards the audit log to external systems.

    await client.audit.streams.put("siem", "syslog+tls://siem.example.org:6514", form="ocsf")

A stream is the JSON object of the API, with `name`, `to`, `state`, `problem`, `behind_records`, `behind_s` and more. An
admin of all tenants passes `of` to select a tenant's stream instead of a cluster-wide one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Literal, cast
from urllib.parse import quote

from thaiyyal._generated.audit_streams import StreamRequests
from thaiyyal._transport.connection import ClusterConnection

Stream = Mapping[str, Any]


class StreamCalls(StreamRequests):
    """The methods of `client.audit.streams`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def put(
        self,
        name: str,
        to: str,
        *,
        form: Literal["plain", "ocsf"] = "plain",
        only: Literal["refused"] | None = None,
        actions: Sequence[str] = (),
        tenant: str | None = None,
        ca: str | None = None,
        certificate_secret: str | None = None,
        header: str | None = None,
        header_secret: str | None = None,
        since: float | None = None,
        backlog_per_s: int | None = None,
        of: str | None = None,
    ) -> Stream:
        """Create a stream, or replace all of its settings.

        An existing stream keeps its position in the log unless you pass `since` (Unix time). `ca` is PEM text.
        `certificate_secret` and `header_secret` are the names of secrets.
        """
        fields = {
            "to": to,
            "as": form,
            "only": only,
            "actions": [actions] if isinstance(actions, str) else [*actions],
            "tenant": tenant,
            "ca": ca,
            "certificate_secret": certificate_secret,
            "header": header,
            "header_secret": header_secret,
            "since": since,
            "backlog_per_s": backlog_per_s,
        }
        body = {field: value for field, value in fields.items() if value is not None}
        return cast(
            Stream, await self._connection.call("PUT", _path(name), query=_tenant_query(of), body=body)
        )


def _path(name: str) -> str:
    return f"/v1/audit/streams/{quote(name, safe='')}"


def _tenant_query(tenant: str | None) -> dict[str, str]:
    return {} if tenant is None else {"of": tenant}
