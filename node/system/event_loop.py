"""The event loop of nodes and runners: uvloop, with a workaround for a double close of descriptors."""

from __future__ import annotations

import socket
from typing import Any

import uvloop

from node.system.beat import phase_of_wall_clock


class EventLoop(uvloop.Loop):
    """A uvloop loop that detaches the socket of a failed connection.

    uvloop does not detach the socket if TLS is aborted before the handshake, for example by a connection reset.
    Finalizing the socket object would close the descriptor a second time, when it may already belong to another
    connection or to the log.
    """

    def __init__(self) -> None:
        super().__init__()
        self.phase_s = phase_of_wall_clock()

    async def create_connection(
        self, protocol_factory: Any, *address: Any, sock: socket.socket | None = None, **options: Any
    ) -> Any:
        try:
            return await super().create_connection(protocol_factory, *address, sock=sock, **options)
        except BaseException:
            if sock is not None:
                sock.detach()  # the loop has closed it, or is about to
            raise
