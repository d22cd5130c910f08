"""Connections with their secrets, for what runs on this node. See `node.worker.hosts.terms.Connections`."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from typing import Any, Final

from msgspec import json

from node.cluster.background import Around
from node.cluster.vault_keeper import KeyMissing
from node.coordinator.state.connections import Connection, connection_in
from node.features.connections.reaching import NotAllowed, Reaching
from node.features.connections.state import kept_connections_max, missing
from node.features.connections.troubles import Trouble, Troubles
from node.worker.hosts.terms import HostFailed, Opened
from node.worker.redaction import Redactor, parts_of
from node.worker.secret_stores import hidden_of

_TEXT_CHARS: Final = 1000


@dataclass(frozen=True, slots=True)
class Stamped(Opened):
    """`refused`: of one that is being tested, what an admin would have to allow."""

    stamp: str = ""
    refused: list[str] | None = field(default=None, compare=False)


class Opening:
    """One for each node."""

    def __init__(self, node: Around, troubles: Troubles) -> None:
        self._node = node
        self._troubles = troubles
        own = (str(node.data_dir), *node.worker.hidden, *hidden_of(node.worker.secret_stores.values()))
        self._reaching = Reaching(node.worker.language, own)
        self._opened: dict[tuple[str, str], tuple[bytes, Stamped]] = {}  # each with the value of its row

    def opened(self, tenant: str, name: str) -> Stamped:
        """The same object until it changes. Raises HostFailed."""
        rows = self._node.vault.rows_of(tenant)
        row, known = rows.get(("connection", name)), self._opened.get((tenant, name))
        if row is not None and known is not None and known[0] == row.value:
            return known[1]
        self._opened.pop((tenant, name), None)
        connection, sealed = connection_in(rows, name), rows.get(("credentials", name))
        if row is None or connection is None:
            raise HostFailed(missing(name), code="connection_missing", retryable=False)
        found = self.unsealed(tenant, name, connection, sealed.value if sealed is not None else b"")
        if len(self._opened) >= kept_connections_max:
            del self._opened[next(iter(self._opened))]
        self._opened[tenant, name] = row.value, found
        return found

    def unsealed(self, tenant: str, name: str, connection: Connection, credentials: bytes) -> Stamped:
        """Also of one that is not kept. Raises HostFailed."""
        fields = connection.fields
        if credentials:
            try:
                fields |= json.decode(
                    self._node.vault.open_credentials(tenant, name, credentials), type=dict[str, Any]
                )
            except KeyMissing as error:
                raise HostFailed(error.message, code=error.code) from None
        return Stamped(
            tenant, name, connection.type, fields, connection.secrets, connection.allowed, connection.stamp
        )

    async def reach(self, connection: Opened, host: str, port: int) -> list[str]:
        """Raises HostFailed."""
        try:
            return await self._reaching.addresses(connection, host, port)
        except NotAllowed as error:
            _note(connection, error)
            raise

    def reach_path(self, connection: Opened, path: str) -> str:
        """Raises HostFailed."""
        try:
            return self._reaching.path(connection, path)
        except NotAllowed as error:
            _note(connection, error)
            raise

    def tell(self, connection: Opened, error: HostFailed | None) -> None:
        """What is said of one that has changed since, or was never kept, does not count."""
        kept = connection_in(self._node.vault.rows_of(connection.tenant), connection.name)
        if kept is None or not isinstance(connection, Stamped) or kept.stamp != connection.stamp:
            return
        trouble = (
            None
            if error is None
            else Trouble(kept.stamp, time.time(), self._node.node_id, *told(connection, error))
        )
        self._troubles.note(connection.tenant, connection.name, trouble)


def told(connection: Opened, error: HostFailed) -> tuple[str, str, str]:
    """Its code, text and field, as anybody may read them."""
    return (
        shown(connection, error.code)[:100],
        shown(connection, error.message),
        shown(connection, error.field)[:100],
    )


def shown(connection: Opened, text: str) -> str:
    """Without its secrets, and short."""
    secrets = {name: connection.fields[name] for name in connection.secrets}
    return Redactor(tuple(parts_of(connection.name, secrets))).text(text)[:_TEXT_CHARS]


def _note(connection: Opened, error: NotAllowed) -> None:
    if isinstance(connection, Stamped) and connection.refused == [] and error.allow:
        connection.refused.append(error.allow)
