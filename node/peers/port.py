"""The cluster port of a node: one TCP port with the routes that serve other nodes; links begin as one of them."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable
from typing import Final

from aiohttp import web

from node.peers.settings import PeerSettings
from node.tcp_listener import listen

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]

KEEPALIVE_S: Final = 180.0
"""A connection for requests that nobody uses is kept so long: a handshake costs as much as several of gossip's
exchanges. Firewalls of clouds forget a silent connection after four minutes at the earliest."""
_REQUEST_BYTES_MAX: Final = 16 * 1024 * 1024
"""Body of a request."""


class ClusterPort:
    """Routes are added before it listens. Whoever connects and does not say what he wants is let go."""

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
        """Bind TCP and answer from now on; the bound port. Raises OSError."""
        if self._site is not None:
            raise RuntimeError("this mesh listens already")
        if self._runner is None:
            runner = web.AppRunner(
                self._app,
                handle_signals=False,
                access_log=None,
                shutdown_timeout=0.5,
                keepalive_timeout=KEEPALIVE_S + 5.0,  # who asks lets go first
                lingering_time=1.0,  # for the rest of a body that nobody wants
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
        """Take no more connections; those that are there stay."""
        site, self._site = self._site, None
        if site is not None:
            await site.stop()

    async def close(self) -> None:
        """End the connections too."""
        await self.stop_listening()
        if self._runner is not None:
            await self._runner.cleanup()


class PendingConnections:
    """Connections that have not asked for anything yet, whatever else they sent. Each has a time to do so; when there
    are too many, the oldest is closed."""

    def __init__(self, settings: PeerSettings) -> None:
        self._patience_s = settings.handshake_timeout_s + settings.hello_timeout_s
        self._pending_max = settings.strangers_max
        self._silent: dict[web.RequestHandler, asyncio.TimerHandle] = {}

    def arrived(self, connection: web.RequestHandler) -> None:
        """Its handshake begins now."""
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
        """A whole request has come."""
        timer = self._silent.pop(request.protocol, None)
        if timer is not None:
            timer.cancel()
        return await handler(request)


class ClusterPortSite(web.BaseSite):
    """A TCP port on which whoever says nothing is let go; `web.TCPSite` would keep a silent connection for an hour."""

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
        self._server = listener  # type: ignore[assignment]  # it is closed, and nothing else
