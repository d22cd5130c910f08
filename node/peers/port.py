"""A node's cluster port: the HTTP server for other nodes. Peer connections start as requests to it."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from typing import Final

from aiohttp import web

from node.peers.settings import PeerSettings
from node.system.tcp_listener import listen

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

KEEPALIVE_S: Final = 180.0
"""How long an idle HTTP connection stays open.

A handshake costs as much as several gossip exchanges. Cloud firewalls drop idle connections after four minutes at the
earliest.
"""
_REQUEST_BYTES_MAX: Final = 16 * 1024 * 1024
"""The maximum size of a request body."""


class ClusterPort:
    """Serves the routes that were added before `listen`, and disconnects clients that send no request."""

    def __init__(self, tls: ssl.SSLContext | None, settings: PeerSettings) -> None:
        self._tls = tls
        self._settings = settings
        self._pending = PendingConnections(settings)
        self._app = web.Application(
            client_max_size=_REQUEST_BYTES_MAX, middlewares=[self._pending.on_request]
        )
        self._runner: web.AppRunner | None = None
        self._site: ClusterPortSite | None = None

    @property
    def number(self) -> int | None:
        """The bound port while listening."""
        return None if self._site is None else self._site.port

    def add_route(self, method: str, path: str, handler: Handler) -> None:
        """Serve a path."""
        self._app.router.add_route(method, path, handler)

    async def listen(self, host: str, port: int) -> int:
        """Start listening and return the bound port. Raises `OSError`."""
        if self._site is not None:
            raise RuntimeError("this mesh is already listening")
        if self._runner is None:
            runner = web.AppRunner(
                self._app,
                handle_signals=False,
                access_log=None,
                shutdown_timeout=0.5,
                keepalive_timeout=KEEPALIVE_S + 5.0,  # the client closes first
                lingering_time=1.0,  # to drain an unread request body
            )
            await runner.setup()
            self._runner = runner
        site = ClusterPortSite(self._runner, host, port, self._tls, self._settings, self._pending)
        try:
            await site.start()
        except BaseException:
            await site.stop()
            raise
        self._site = site
        return site.port

    async def stop_listening(self) -> None:
        """Stop accepting connections. Existing ones stay open."""
        site, self._site = self._site, None
        if site is not None:
            await site.stop()

    async def close(self) -> None:
        """Stop listening and close all connections."""
        await self.stop_listening()
        if self._runner is not None:
            await self._runner.cleanup()


class PendingConnections:
    """Closes connections that do not send a complete request in time, and the oldest if too many are waiting."""

    def __init__(self, settings: PeerSettings) -> None:
        self._patience_s = settings.handshake_timeout_s + settings.hello_timeout_s
        self._pending_max = settings.strangers_max
        self._silent: dict[web.RequestHandler, asyncio.TimerHandle] = {}

    def arrived(self, connection: web.RequestHandler) -> None:
        """Start the timeout for a new connection, whose handshake starts now."""
        if len(self._silent) >= self._pending_max:
            self._close(next(iter(self._silent)))
        loop = asyncio.get_running_loop()
        self._silent[connection] = loop.call_later(self._patience_s, self._close, connection)

    def _close(self, connection: web.RequestHandler) -> None:
        self._silent.pop(connection).cancel()
        if connection.transport is not None:
            connection.transport.abort()

    @web.middleware
    async def on_request(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        """Cancel a connection's timeout when it has sent a request."""
        timer = self._silent.pop(request.protocol, None)
        if timer is not None:
            timer.cancel()
        return await handler(request)


class ClusterPortSite(web.BaseSite):
    """An aiohttp site that drops silent connections, which `web.TCPSite` would leave open for an hour."""

    def __init__(
        self,
        runner: web.AppRunner,
        host: str,
        port: int,
        tls: ssl.SSLContext | None,
        settings: PeerSettings,
        pending: PendingConnections,
    ) -> None:
        super().__init__(runner, ssl_context=tls, backlog=512)
        self._host = host
        self.port = port
        self._settings = settings
        self._pending = pending

    @property
    def name(self) -> str:
        return f"{'http' if self._ssl_context is None else 'https'}://{self._host}:{self.port}"

    async def start(self) -> None:
        await super().start()
        serve = self._runner.server
        assert serve is not None

        def connected() -> web.RequestHandler:
            connection = serve()
            self._pending.arrived(connection)
            return connection

        listener = await listen(
            connected,
            self._host,
            self.port,
            ssl=self._ssl_context,
            backlog=self._backlog,
            ssl_handshake_timeout=None if self._ssl_context is None else self._settings.handshake_timeout_s,
        )
        self.port = listener.port
        self._server = listener  # type: ignore[assignment]  # aiohttp only closes it
