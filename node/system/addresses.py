"""Parses, formats and checks the host:port addresses of nodes."""

from __future__ import annotations

import ipaddress
import re
import socket
from collections.abc import Sequence
from typing import Final

_HOST_AND_PORT: Final = re.compile(r"(?:\[([0-9A-Fa-f:.%a-z]+)\]|([^:\s/\[\]]*))(?::([0-9]{1,5}))?", re.ASCII)


def parse_address(text: str, *, default_port: int | None = None) -> tuple[str, int]:
    """Parse `127.0.0.1:7410`, `:7410` or `[::1]:0` into (host, port).

    A bare host is accepted if there is a `default_port`. Raises `ValueError` for anything else.
    """
    found = _HOST_AND_PORT.fullmatch(text.strip())
    if found is None:
        if text.count(":") > 1 and "[" not in text:
            raise ValueError(f"{text!r} is not HOST:PORT; put an IPv6 address in brackets, as in [::1]:7411")
        raise ValueError(f"{text!r} is not HOST:PORT, for example 127.0.0.1:7410")
    host = found[1] or found[2]
    if found[3] is None and (default_port is None or not host):
        raise ValueError(f"{text!r} is not HOST:PORT, for example 127.0.0.1:7410")
    port = default_port if found[3] is None else int(found[3])
    if port is None or port > 65535:
        raise ValueError(f"{text!r}: the port must be at most 65535")
    return host or "127.0.0.1", port


def format_address(host: str, port: int) -> str:
    """Return `host:port`, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_loopback(host: str) -> bool:
    """Return whether the host is a loopback address or `localhost`. Other names are not resolved."""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def is_wildcard(host: str) -> bool:
    """Return whether listening on this host means listening on every interface."""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False


def loopback_towards(join: Sequence[str]) -> str:
    """Return the loopback address that has the same IP version as the local nodes in `join`.

    An address of the other version could not reach them.
    """
    return "::1" if any(parse_address(address)[0] == "::1" for address in join) else "127.0.0.1"


def port_is_free(port: int, *, udp: bool = False) -> bool:
    """Return whether a server could listen on this loopback port now."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM if udp else socket.SOCK_STREAM) as probe:
            if not udp:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # as a server does
            probe.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True
