"""Receives the sockets that a sandboxed runner has bound, which it passes to the node once at startup."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Sequence
from typing import Final

from thaiyyal.host.limits import EVERY_ADDRESS, RESOLVER

ports_max: Final = 250
"""The maximum ports that policies may name for one task, because all listeners arrive in one message."""


class SocketsInvalid(Exception):
    """The received sockets are not the requested ones."""


def receive_sockets(handoff: socket.socket, ports: Sequence[int]) -> list[socket.socket]:
    """Return the DNS socket and one listener per port, all non-blocking.

    Raises `SocketsInvalid`, after closing everything that was received.
    """
    expected = [(socket.SOCK_DGRAM, socket.IPPROTO_UDP, RESOLVER)]
    expected += [(socket.SOCK_STREAM, socket.IPPROTO_TCP, (EVERY_ADDRESS, port)) for port in ports]
    descriptors: list[int] = []
    taken: list[socket.socket] = []
    try:
        descriptors += socket.recv_fds(handoff, 16, len(expected) + 1)[1]
        if len(descriptors) != len(expected):
            raise SocketsInvalid(f"received {len(descriptors)} sockets, expected {len(expected)}")
        for kind, protocol, address in expected:
            each = socket.socket(fileno=descriptors[0])
            descriptors.pop(0)
            taken.append(each)
            listens = bool(each.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN))
            found = (each.family, each.type, each.proto, each.getsockname(), listens)
            if found != (socket.AF_INET, kind, protocol, address, kind == socket.SOCK_STREAM):
                raise SocketsInvalid(f"received the wrong socket for port {address[1]}")
            each.set_inheritable(False)
            each.setblocking(False)
    except (OSError, SocketsInvalid) as error:
        for each in taken:
            each.close()
        for descriptor in descriptors:
            with contextlib.suppress(OSError):
                os.close(descriptor)
        raise SocketsInvalid(str(error)) from None
    return taken
