"""Connections as the vault has them (vault.py): two rows of one name, which belong to a tenant.

The row of the kind `connection` is not sealed, and holds a `Connection`. That of the kind `credentials` holds its
secret fields as one sealed object; without any there is none. node/features/connections changes both in one command.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec import Struct

from node.coordinator.state.resources.vault import VaultRow

CONNECTIONS_LEVEL: Final = 11
HTTP: Final = "http"
"""The type that is built in."""

TenantRows = Mapping[tuple[str, str], VaultRow]


class StoredConnection(Struct, frozen=True, array_like=True):
    """All of a connection that is no secret. It belongs to a tenant."""

    type: str
    written: str  # its other fields, as a JSON object
    secrets: tuple[str, ...]  # names of the secret fields that are set
    allowed: tuple[str, ...]  # `host:port` and folders, beyond the rules of nodes
    stamp: str  # another one with each change

    @property
    def fields(self) -> dict[str, Any]:
        """Of `written`."""
        return msgspec.json.decode(self.written, type=dict[str, Any])


_decode: Final = msgspec.msgpack.Decoder(StoredConnection).decode


def connection_in(rows: TenantRows, name: str) -> StoredConnection | None:
    """None: the tenant has none of this name."""
    row = rows.get(("connection", name))
    return None if row is None else _decode(row.value)


def types_in(rows: TenantRows) -> dict[str, str]:
    """Name -> type, of all connections of a tenant."""
    return {name: _decode(row.value).type for (kind, name), row in rows.items() if kind == "connection"}
