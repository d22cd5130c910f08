"""`client.connections`: manages the connections to databases, queues and services.

Steps and triggers refer to a connection by name.

    await client.connections.set("shop", {"host": "db.example.com", "password": password}, type="postgres")
    assert (await client.connections.test("shop")).ok
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode, decode_all
from thaiyyal._transport.paging import all_items

_TEST_TIMEOUT_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class StoredConnection:
    """A configured connection.

    `secrets` names the secret fields that are set. `source` is `file` if the connection comes from a node's
    configuration file.
    """

    name: str
    type: str
    source: str
    fields: Mapping[str, Any]
    secrets: Sequence[str]
    allowed: Sequence[str]
    created_at: str | None
    changed_at: str | None
    used_by: Mapping[str, Any]
    last_error: Mapping[str, Any] | None


@dataclass(frozen=True, slots=True)
class ConnectionType:
    """A type of connection. `schema` describes its fields, and `package` is None for the built-in `http`."""

    name: str
    package: str | None
    version: str | None
    does: str
    schema: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class NodeTestResult:
    """The result of a connection test on one node.

    `field` names the field to correct, and `allow` is the destination that an admin would have to allow.
    """

    node: str
    ok: bool
    text: str
    ms: int
    code: str | None
    field: str | None
    allow: str | None


@dataclass(frozen=True, slots=True)
class ConnectionTest:
    """The result of a connection test. `ok` requires at least one worker, and success on all of them."""

    ok: bool
    nodes: tuple[NodeTestResult, ...]


class ConnectionCalls:
    """The methods of `client.connections`. Each can raise `ApiError` or `Unreachable`."""

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def types(self) -> tuple[ConnectionType, ...]:
        """List the connection types: `http`, and those that installed packages provide."""
        return decode_all(
            ConnectionType, (await self._connection.call("GET", "/v1/connection-types"))["items"]
        )

    async def list(self, *, type: str | None = None) -> tuple[StoredConnection, ...]:
        """List the tenant's connections, sorted by name."""
        query = {"limit": "500"} | ({"type": type} if type else {})
        return decode_all(StoredConnection, await all_items(self._connection, "/v1/connections", query))

    async def get(self, name: str) -> StoredConnection:
        """Return a connection, or fail with `not_found`."""
        return decode(StoredConnection, await self._connection.call("GET", _path(name)))

    async def set(
        self, name: str, fields: Mapping[str, Any], *, type: str | None = None, only_new: bool = False
    ) -> StoredConnection:
        """Create or update a connection.

        A new connection needs a `type`. Omitted fields are unchanged, and None removes a field.
        """
        body = {"type": type, "fields": dict(fields), "only_new": only_new}
        return decode(
            StoredConnection,
            await self._connection.call("PUT", _path(name), body=body, repeatable=not only_new),
        )

    async def test(
        self, name: str, fields: Mapping[str, Any] | None = None, *, type: str | None = None
    ) -> ConnectionTest:
        """Test a connection from every worker. Pass `fields` to test changes without saving them."""
        body = {"type": type, "fields": dict(fields or {})}
        found = await self._connection.call(
            "POST", f"{_path(name)}/test", body=body, answer_s=_TEST_TIMEOUT_S
        )
        return decode(ConnectionTest, found)

    async def allow(self, name: str, *places: str, remove: Sequence[str] = ()) -> StoredConnection:
        """Allow a connection to reach private `HOST:PORT` addresses or folders, and disallow those in `remove`."""
        body = {"add": [*places], "remove": [*remove]}
        return decode(
            StoredConnection, await self._connection.call("POST", f"{_path(name)}/allowed", body=body)
        )

    async def remove(self, name: str, *, force: bool = False) -> None:
        """Delete a connection. Without `force`, this fails with `conflict` while a workflow or schedule uses it."""
        await self._connection.call("DELETE", _path(name), query={"force": "true"} if force else {})


def _path(name: str) -> str:
    return f"/v1/connections/{quote(name, safe='')}"
