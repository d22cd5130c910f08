"""Holds the identity of a running node, and updates it without dropping connections.

A new certificate, CA or gossip key is stored on disk first, and then applies to new connections. The server uses one
permanent TLS context, which passes each handshake to the newest one.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from pathlib import Path

from node.identity.identity import NodeIdentity, store_ca_key, store_identity
from node.identity.tls_contexts import client_context, server_context

OnChange = Callable[[NodeIdentity, NodeIdentity], None]


class IdentityManager:
    """Manages the node's identity in memory and on disk."""

    def __init__(self, data_dir: Path, identity: NodeIdentity, *, tls: bool = True) -> None:
        """Create the manager. With `tls` off (`--insecure`), there are no TLS contexts."""
        self.data_dir = data_dir
        self.identity = identity
        self.server_tls: ssl.SSLContext | None = None
        self.client_tls: ssl.SSLContext | None = None
        self._newest_server_tls: ssl.SSLContext | None = None
        self._listeners: list[OnChange] = []
        self._replacing = asyncio.Lock()
        if tls:
            self.server_tls = server_context(identity)
            self.server_tls.sni_callback = self._select_context
            self.client_tls = client_context(identity)

    def add_listener(self, listener: OnChange) -> None:
        """`listener(before, now)` is called after each change, on the loop; it must not raise."""
        self._listeners.append(listener)

    async def change(self, to: Callable[[NodeIdentity], NodeIdentity]) -> None:
        """Replace the identity with `to(identity)`.

        Raises `ValueError` if the result is inconsistent, or `OSError`. Nothing has changed in either case.
        """
        async with self._replacing:
            before, now = self.identity, to(self.identity)
            if now == before:
                return
            contexts = (server_context(now), client_context(now)) if self.server_tls is not None else None
            await asyncio.to_thread(store_identity, self.data_dir, now)
            self.identity = now
            if contexts is not None:
                self._newest_server_tls, self.client_tls = contexts
        for listener in self._listeners:
            listener(before, now)

    async def save_ca_key(self, key: bytes) -> None:
        """Store a CA key with the identity. Raises `AuthorityInvalid` or `OSError`."""
        async with self._replacing:
            await asyncio.to_thread(store_ca_key, self.data_dir, key)

    def _select_context(self, connection: ssl.SSLObject, name: str | None, context: ssl.SSLContext) -> None:
        """Switch an incoming handshake to the newest context. OpenSSL calls this with or without SNI."""
        if self._newest_server_tls is not None:
            connection.context = self._newest_server_tls
