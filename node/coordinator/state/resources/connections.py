"""The storage format of connections: up to two rows with the same name in a tenant's vault (vault.py).

The `connection` row is unencrypted and holds a `StoredConnection`. The `credentials` row holds the secret fields as one
encrypted object, and exists only if there are any. node/features/integrations/connections changes both in one command.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec import Struct

from node.coordinator.state.resources.vault import VaultRow

HTTP: Final = "http"
"""The built-in connection type."""

TenantRows = Mapping[tuple[str, str], VaultRow]


class StoredConnection(Struct, frozen=True, array_like=True):
    """The non-secret part of a tenant's connection."""

    type: str
    written: str  # the non-secret fields, as a JSON object
    secrets: tuple[str, ...]  # names of the secret fields that are set
    allowed: tuple[str, ...]  # `host:port` and folders allowed in addition to the nodes' policies
    stamp: str  # changes with every update

    @property
    def fields(self) -> dict[str, Any]:
        """The non-secret fields, decoded from `written`."""
        return msgspec.json.decode(self.written, type=dict[str, Any])


_decode: Final = msgspec.msgpack.Decoder(StoredConnection).decode


def connection_in(rows: TenantRows, name: str) -> StoredConnection | None:
    """Return the tenant's connection with this name, or None."""
    row = rows.get(("connection", name))
    return None if row is None else _decode(row.value)


def types_in(rows: TenantRows) -> dict[str, str]:
    """Return the type of each of a tenant's connections, by name."""
    return {name: _decode(row.value).type for (kind, name), row in rows.items() if kind == "connection"}
