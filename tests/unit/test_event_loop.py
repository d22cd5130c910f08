"""Tests that the event loop of nodes and runners closes each file descriptor only once."""

from __future__ import annotations

import asyncio
import contextlib
import queue
import socket
import ssl
import struct
import threading

import uvloop

from node.system.event_loop import EventLoop


async def dial_one_that_resets(port: int, has_reset: queue.Queue[None]) -> list[int]:
    """Start TLS on connections that were reset, and return the descriptors that the sockets still own."""
    held = []
    for _ in range(20):
        dialled = socket.create_connection(("127.0.0.1", port))
        has_reset.get()
        dialled.setblocking(False)
        with contextlib.suppress(OSError):
            await asyncio.get_running_loop().create_connection(
                asyncio.Protocol, sock=dialled, ssl=ssl.create_default_context(), server_hostname="a.example"
            )
        held.append(dialled.detach())
    return held


def reset_all(listener: socket.socket, has_reset: queue.Queue[None]) -> None:
    with contextlib.suppress(OSError):
        while True:
            connection, _ = listener.accept()
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            connection.close()
            has_reset.put(None)


def test_a_socket_reset_during_tls_setup_does_not_close_its_descriptor_twice() -> None:
    has_reset: queue.Queue[None] = queue.Queue()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        resetting = threading.Thread(target=reset_all, args=(listener, has_reset))
        resetting.start()
        try:
            held = uvloop.run(
                dial_one_that_resets(listener.getsockname()[1], has_reset), loop_factory=EventLoop
            )
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            resetting.join()
    assert held == [-1] * 20
