"""The event loop of nodes and runners: uvloop, with its hands off descriptors that are not its own any more."""

from __future__ import annotations

import socket
from typing import Any

import uvloop

from node.beat import phase_of_wall_clock


class EventLoop(uvloop.Loop):
    """uvloop forgets to take a socket's number from it when TLS is broken off before it began, as by a peer that
    resets the connection. The number would be closed once more when the object goes, and whatever has it by then with
    it: another connection, or the log."""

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
