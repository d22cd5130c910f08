"""Tags a sandboxed runner's connections with a source address that identifies their attempt.

Tagged connections are also shut down when the attempt ends. Tagging is best effort, and no permission depends on it
(see `egress_proxy.py`). It covers Python sockets and the runner's event loop. C libraries and child processes connect
without a tag. The wrappers may run on any thread.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import struct
from collections.abc import Iterable
from functools import wraps
from typing import Any, Final

from node.worker.connections.virtual_addresses import source_tag_for
from node.worker.runtime.access_monitor import MonitoredEventLoop, find_current_attempt
from node.worker.runtime.attempts import RunningAttempt

_IP_BIND_ADDRESS_NO_PORT: Final = 24  # ip(7): choose the port at connect time, as usual
_SIOCOUTQNSD: Final = 0x894B  # how many bytes are not sent yet

_ports: Final[set[int]] = set()
"""The egress proxy's ports. Other connections stay in the runner, whose servers may expect 127.0.0.1."""


def install_source_tags(ports: Iterable[int]) -> None:
    """Start tagging connections to these ports. Call once, before the first task."""
    _ports.update(ports)
    for name in ("connect", "connect_ex"):
        original = getattr(socket.socket, name)
        setattr(socket.socket, name, wraps(original)(_wrap_connect(original)))


def end_connections(attempt: RunningAttempt) -> None:
    """Shut down an attempt's connections before the next attempt starts.

    The node closes them too, but slightly later. By then, a library's connection pool might have reused one, and sent a
    request that never gets a response.
    """
    for descriptor, tag in list(attempt.sockets.items()):
        with contextlib.suppress(OSError):  # Most are already closed.
            copy = os.dup(descriptor)
            try:
                _shut_down(copy, tag)
            finally:
                os.close(copy)


class SourceTaggingLoop(MonitoredEventLoop):
    """An event loop that tags its own connections, which it opens in C and not through `socket`."""

    async def create_connection(self, protocol_factory: Any, *address: Any, **options: Any) -> Any:
        tagged = _tag_for(address[1] if len(address) > 1 else options.get("port"))
        if tagged is None or options.get("local_addr") is not None:
            return await super().create_connection(protocol_factory, *address, **options)
        attempt, tag = tagged
        options["local_addr"] = tag, 0
        transport, protocol = await super().create_connection(protocol_factory, *address, **options)
        if (made := transport.get_extra_info("socket")) is not None:
            attempt.sockets[made.fileno()] = tag
        return transport, protocol


def _wrap_connect(connect: Any) -> Any:
    def tagged(sock: socket.socket, address: Any, /) -> Any:
        is_tcp = sock.family == socket.AF_INET and sock.type == socket.SOCK_STREAM
        if is_tcp and isinstance(address, tuple) and len(address) == 2 and (found := _tag_for(address[1])):
            attempt, tag = found
            with contextlib.suppress(OSError):  # the step has bound it
                sock.setsockopt(socket.IPPROTO_IP, _IP_BIND_ADDRESS_NO_PORT, 1)
                socket.SocketType.bind(sock, (tag, 0))
                attempt.sockets[sock.fileno()] = tag
        return connect(sock, address)

    return tagged


def _tag_for(port: object) -> tuple[RunningAttempt, str] | None:
    """Return the current attempt and its tag, or None if the connection should not be tagged.

    Background work of an ended attempt, such as a connection pool's maintenance thread, is not tagged because it serves
    other attempts.
    """
    attempt = find_current_attempt() if isinstance(port, int) and port in _ports else None
    if attempt is None or attempt.is_over:
        return None
    task = attempt.task
    return attempt, source_tag_for((task.execution_id, task.segment, task.path, task.attempt), attempt.step)


def _shut_down(descriptor: int, tag: str) -> None:
    """Shut down the socket if the descriptor still has this tag. Raises `OSError`."""
    sock = socket.SocketType(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK, 0, descriptor)
    try:
        if sock.getsockname()[:1] == (tag,):
            (unsent,) = struct.unpack("i", fcntl.ioctl(descriptor, _SIOCOUTQNSD, bytes(4)))
            # After a read shutdown, the next incoming byte would reset the socket and discard its unsent data.
            sock.shutdown(socket.SHUT_WR if unsent else socket.SHUT_RDWR)
    finally:
        sock.detach()
