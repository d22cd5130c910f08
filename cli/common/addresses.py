"""Addresses of nodes, as they are typed and shown."""

from __future__ import annotations

import ipaddress
import re
import socket
from collections.abc import Sequence
from typing import Final

_HOST_AND_PORT: Final = re.compile(r"(?:\[([0-9A-Fa-f:.%a-z]+)\]|([^:\s/\[\]]*))(?::([0-9]{1,5}))?", re.ASCII)


def parse_address(text: str, *, default_port: int | None = None) -> tuple[str, int]:
    """`127.0.0.1:7410`, `:7410`, `[::1]:0`; the host alone where there is a default port. Raises ValueError."""
    found = _HOST_AND_PORT.fullmatch(text.strip())
    if found is None:
        if text.count(":") > 1 and "[" not in text:
            raise ValueError(f"{text!r} is not HOST:PORT; an IPv6 address stands in brackets, [::1]:7411")
        raise ValueError(f"{text!r} is not HOST:PORT, for example 127.0.0.1:7410")
    host = found[1] or found[2]
    if found[3] is None and (default_port is None or not host):
        raise ValueError(f"{text!r} is not HOST:PORT, for example 127.0.0.1:7410")
    port = default_port if found[3] is None else int(found[3])
    if port is None or port > 65535:
        raise ValueError(f"{text!r}: a port is at most 65535")
    return host or "127.0.0.1", port


def format_address(host: str, port: int) -> str:
    """`host:port`, an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_loopback(host: str) -> bool:
    """Does this name or address stay on this machine? As node.settings has it, without loading the engine."""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def is_wildcard(host: str) -> bool:
    """Does listening here mean every address of this machine?"""
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False


def loopback_towards(join: Sequence[str]) -> str:
    """This machine's own address of the family that nodes on it have: one of the other family would not reach them."""
    return "::1" if any(parse_address(address)[0] == "::1" for address in join) else "127.0.0.1"


def port_is_free(port: int, *, udp: bool = False) -> bool:
    """Whether a server could listen there on loopback now."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM if udp else socket.SOCK_STREAM) as probe:
            if not udp:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # as a server does
            probe.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True
