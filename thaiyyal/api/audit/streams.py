"""Where the audit log is sent: `client.audit.streams` of a `Client` or a `SyncClient`.

    await client.audit.streams.put("siem", "syslog+tls://siem.example.org:6514", form="ocsf")

A stream is a mapping, as the API has it: `name`, `to`, `state`, `problem`, `behind_records`, `behind_s` and more.
`of` is for an admin of all tenants: the tenant whose stream is meant, where it is not one of the cluster.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any, Literal, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection

Stream = Mapping[str, Any]


class StreamCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client."""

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
        """Make one, or replace all that is said of it; it keeps its place unless `since` (Unix time) is given.
        `ca` is PEM; the secrets are named."""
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

    async def list(self, *, of: str | None = None) -> tuple[Stream, ...]:
        """All that the caller may see."""
        return tuple(
            (await self._connection.call("GET", "/v1/audit/streams", query=_tenant_query(of)))["streams"]
        )

    async def get(self, name: str, *, of: str | None = None) -> Stream:
        """`not_found` without one."""
        return cast(Stream, await self._connection.call("GET", _path(name), query=_tenant_query(of)))

    async def pause(self, name: str, *, of: str | None = None) -> Stream:
        """Send nothing for now; it keeps its place."""
        return cast(
            Stream, await self._connection.call("POST", f"{_path(name)}/pause", query=_tenant_query(of))
        )

    async def resume(self, name: str, *, of: str | None = None) -> Stream:
        """Go on from there."""
        return cast(
            Stream, await self._connection.call("POST", f"{_path(name)}/resume", query=_tenant_query(of))
        )

    async def delete(self, name: str, *, of: str | None = None) -> None:
        """`not_found` without one."""
        await self._connection.call("DELETE", _path(name), query=_tenant_query(of))


class SyncStreams:
    """The methods of `StreamCalls`, blocking."""

    def __init__(self, calls: StreamCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def put(self, name: str, to: str, **more: Any) -> Stream:
        """See StreamCalls.put."""
        return cast(Stream, self._wait(self._calls.put(name, to, **more)))

    def list(self, *, of: str | None = None) -> tuple[Stream, ...]:
        """See StreamCalls.list."""
        return cast(tuple[Stream, ...], self._wait(self._calls.list(of=of)))

    def get(self, name: str, *, of: str | None = None) -> Stream:
        """See StreamCalls.get."""
        return cast(Stream, self._wait(self._calls.get(name, of=of)))

    def pause(self, name: str, *, of: str | None = None) -> Stream:
        """See StreamCalls.pause."""
        return cast(Stream, self._wait(self._calls.pause(name, of=of)))

    def resume(self, name: str, *, of: str | None = None) -> Stream:
        """See StreamCalls.resume."""
        return cast(Stream, self._wait(self._calls.resume(name, of=of)))

    def delete(self, name: str, *, of: str | None = None) -> None:
        """See StreamCalls.delete."""
        self._wait(self._calls.delete(name, of=of))


def _path(name: str) -> str:
    return f"/v1/audit/streams/{quote(name, safe='')}"


def _tenant_query(tenant: str | None) -> dict[str, str]:
    return {} if tenant is None else {"of": tenant}
