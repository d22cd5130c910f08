"""Closes the connection of an upload that ends early, and a TLS connection that is not reused."""

from __future__ import annotations

import asyncio
from typing import Final

import aiohttp
from aiohttp.connector import Connection

_INVITATION_WAIT_S: Final = 3.5
"""The wait for `100 Continue`, after which the body is sent anyway. Some proxies never send it."""


class UploadAbortingResponse(aiohttp.ClientResponse):
    """A response that discards the unsent part of its request when the connection is released.

    A node can refuse a request before it has read the body. aiohttp then stops tracking the connection, but the socket
    stays open until its buffer is sent. If the event loop ends first, the socket is never closed. The same applies to
    a TLS connection that waits for the server to confirm its shutdown.
    """

    async def start(self, connection: Connection) -> aiohttp.ClientResponse:
        transport = connection.transport
        has_tls = transport is not None and transport.get_extra_info("sslcontext") is not None

        def on_release() -> None:
            if transport is None:
                return
            if transport.get_write_buffer_size():
                transport.abort()
            elif has_tls:  # aiohttp decides after this callback whether to close the connection.
                self._loop.call_soon(lambda: transport.abort() if transport.is_closing() else None)

        connection.add_callback(on_release)
        invitation = self._continue
        if invitation is None:
            return await super().start(connection)
        timer = asyncio.get_running_loop().call_later(
            _INVITATION_WAIT_S, lambda: None if invitation.done() else invitation.set_result(True)
        )
        try:
            return await super().start(connection)
        finally:
            timer.cancel()
