"""Who this node is while it runs, and how that changes under links that stay.

A renewed certificate, another CA or another gossip key is on the disk first, and then counts for new connections; what
is connected stays so. The server's side of TLS is one context for ever, whose handshakes are handed to the newest one.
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
    """Owner of the node's identity, in memory and on its disk."""

    def __init__(self, data_dir: Path, identity: NodeIdentity, *, tls: bool = True) -> None:
        """`tls`: off with --insecure; then there are no contexts."""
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
        """Replace the identity by what `to` makes of the present one. Raises ValueError when its parts do not belong
        together, OSError; then nothing has changed."""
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
        """On the disk, beside the identity. Raises AuthorityInvalid, OSError."""
        async with self._replacing:
            await asyncio.to_thread(store_ca_key, self.data_dir, key)

    def _select_context(self, connection: ssl.SSLObject, name: str | None, context: ssl.SSLContext) -> None:
        """Called by OpenSSL for each incoming handshake, with or without a server's name in it."""
        if self._newest_server_tls is not None:
            connection.context = self._newest_server_tls
