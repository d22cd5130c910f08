"""Inside a walled runner: a connection to the door comes from an address that says whose it is, and ends with its step.

A courtesy, on which no right depends (passage.py). It reaches what connects by Python's sockets or by the runner's
loop; a C library or a child process connects without a mark. Any thread may come here.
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

_IP_BIND_ADDRESS_NO_PORT: Final = 24  # ip(7): the port is chosen when it connects, as without a mark
_SIOCOUTQNSD: Final = 0x894B  # how many bytes are not sent yet

_ports: Final[set[int]] = set()
"""Where the door listens. What connects elsewhere stays in the runner, whose servers may expect 127.0.0.1."""


def install_source_tags(ports: Iterable[int]) -> None:
    """To be called once, before the first task."""
    _ports.update(ports)
    for name in ("connect", "connect_ex"):
        original = getattr(socket.socket, name)
        setattr(socket.socket, name, wraps(original)(_wrap_connect(original)))


def end_connections(attempt: RunningAttempt) -> None:
    """Before the next attempt begins. The node ends them too, but a moment later: by then a pool of some library might
    have handed one on, and a request would be sent that gets no answer."""
    for descriptor, tag in list(attempt.sockets.items()):
        with contextlib.suppress(OSError):  # closed, as most are
            copy = os.dup(descriptor)
            try:
                _shut_down(copy, tag)
            finally:
                os.close(copy)


class SourceTaggingLoop(MonitoredEventLoop):
    """The loop of async steps, which connects in C."""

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
    """None also for what an earlier attempt has left running, such as the keeper of a pool: it works for others."""
    attempt = find_current_attempt() if isinstance(port, int) and port in _ports else None
    if attempt is None or attempt.is_over:
        return None
    task = attempt.task
    return attempt, source_tag_for((task.execution_id, task.segment, task.path, task.attempt), attempt.step)


def _shut_down(descriptor: int, tag: str) -> None:
    """If it still is that socket. Raises OSError."""
    sock = socket.SocketType(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK, 0, descriptor)
    try:
        if sock.getsockname()[:1] == (tag,):
            (unsent,) = struct.unpack("i", fcntl.ioctl(descriptor, _SIOCOUTQNSD, bytes(4)))
            # one that reads no more is reset by the next byte that comes, with all that it has not sent
            sock.shutdown(socket.SHUT_WR if unsent else socket.SHUT_RDWR)
    finally:
        sock.detach()
