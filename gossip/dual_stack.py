"""Binds sockets for `::`, which means all IPv4 and IPv6 addresses of this machine.

A single dual-stack socket would report IPv4 peers as `::ffff:192.0.2.1`, which breaks address comparisons and checks
for local addresses. Each family therefore gets its own socket on the same port. A machine without IPv6 gets only the
IPv4 socket. As usual, `0.0.0.0` means IPv4 only.
"""

from __future__ import annotations

import errno
import ipaddress
import socket
from typing import Final

IPV4: Final = "0.0.0.0"  # noqa: S104 - only a constant
_TRIES: Final = 16
_FAMILY_UNAVAILABLE_ERRORS: Final = (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.EPROTONOSUPPORT)


def is_dual_stack_wildcard(host: str) -> bool:
    """Return whether `host` is `::`, in any notation."""
    try:
        return ipaddress.ip_address(host) == ipaddress.IPv6Address("::")
    except ValueError:
        return False


def bind_dual_stack(kind: socket.SocketKind, port: int) -> list[socket.socket]:
    """Return one bound socket per address family, IPv4 first. Port 0 picks a free port. Raises `OSError`."""
    for last in reversed(range(_TRIES)):
        try:
            return _bind_both(kind, port)
        except OSError as error:
            # retry if the port was free only for IPv4
            if port or not last or error.errno != errno.EADDRINUSE:
                raise
    raise AssertionError("the last try returns or raises")


def _bind_both(kind: socket.SocketKind, port: int) -> list[socket.socket]:
    sockets: list[socket.socket] = []
    missing: OSError | None = None
    try:
        for family, host in ((socket.AF_INET, IPV4), (socket.AF_INET6, "::")):
            try:
                bound = _bind(family, kind, host, port)
            except OSError as error:
                if error.errno not in _FAMILY_UNAVAILABLE_ERRORS:
                    raise
                missing = error
                continue
            sockets.append(bound)
            port = bound.getsockname()[1]
    except BaseException:
        close_all(sockets)
        raise
    if not sockets:
        assert missing is not None
        raise missing
    return sockets


def _bind(family: socket.AddressFamily, kind: socket.SocketKind, host: str, port: int) -> socket.socket:
    bound = socket.socket(family, kind)
    try:
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if kind == socket.SOCK_STREAM:
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind((host, port))
        bound.setblocking(False)
    except BaseException:
        bound.close()
        raise
    return bound


def close_all(sockets: list[socket.socket]) -> None:
    """Close the sockets after a failed start."""
    for bound in sockets:
        bound.close()
