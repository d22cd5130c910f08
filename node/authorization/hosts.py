"""Normalizes hosts and ports. Policies compare strings, so a `forbid` works only if every caller normalizes. Pure.

API.Bank.example.:443   -> api.bank.example:443
bücher.example:443      -> xn--bcher-kva.example:443
0x0a.1:5432             -> 10.0.0.1:5432
[::ffff:10.0.0.1]:5432  -> 10.0.0.1:5432
[2001:DB8:0::1]:443     -> [2001:db8::1]:443
"""

from __future__ import annotations

import re
from ipaddress import IPv6Address
from typing import Final

from node.language.steps.url_rules import parse_address

host_chars_max: Final = 253
"""The DNS limit for a hostname. Each label has at most 63 characters."""

_LABEL: Final = re.compile(r"[a-z0-9_-]{1,63}")
_NUMBER: Final = re.compile(r"[0-9]+|0x[0-9a-f]*")
_PORT: Final = re.compile(r"[0-9]{1,10}")


class HostInvalid(ValueError):
    """A host or port is malformed."""


def normalize_endpoint(text: str) -> str:
    """Return the canonical form of `host:port`. Raises `HostInvalid`."""
    return format_endpoint(*split_endpoint(text))


def format_endpoint(host: str, port: int) -> str:
    """Return the canonical `host:port`. Brackets around an IPv6 `host` are optional. Raises `HostInvalid`."""
    if not 1 <= port <= 65535:
        raise HostInvalid(f"port {port} is out of range: use 1 to 65535")
    name = normalize_host(host)
    return f"[{name}]:{port}" if ":" in name else f"{name}:{port}"


def split_endpoint(text: str) -> tuple[str, int]:
    """Split `host:port`, removing brackets but not normalizing the host. Raises `HostInvalid`."""
    host, colon, port = text.rpartition(":")
    if not colon or not _PORT.fullmatch(port):
        raise HostInvalid("it must end with a port, as in api.bank.example:443")
    if host.startswith("[") and host.endswith("]"):
        return host[1:-1], int(port)
    if ":" in host:
        raise HostInvalid("an IPv6 address must be in brackets before the port, as in [2001:db8::1]:443")
    return host, int(port)


def normalize_host(host: str) -> str:
    """Return a lowercase ASCII name without a trailing dot, or the shortest form of an IP address.

    Raises `HostInvalid`.
    """
    if len(host) > 4 * host_chars_max:
        raise HostInvalid(f"a host name must have at most {host_chars_max} characters")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    name = (host if host.isascii() else _to_ascii(host)).lower().rstrip(".")
    address = parse_address(name) if ":" in name or "%" not in name else None
    if isinstance(address, IPv6Address):
        return str(address.ipv4_mapped or address)
    if address is not None:
        return str(address)
    if len(name) > host_chars_max:
        raise HostInvalid(f"a host name must have at most {host_chars_max} characters")
    labels = name.split(".")
    if _NUMBER.fullmatch(labels[-1]):
        raise HostInvalid("it ends with a number but is not an IPv4 address")
    if not all(map(_LABEL.fullmatch, labels)):
        raise HostInvalid("each dot-separated part of a host name must have 1 to 63 letters, digits, - and _")
    return name


def is_ip_address(host: str) -> bool:
    """Return whether a normalized host, with or without brackets, is an IP address."""
    return ":" in host or host.rpartition(".")[2].isdecimal()


def _to_ascii(host: str) -> str:
    """Encode an internationalized hostname in the same way as `http` steps do."""
    from yarl import URL

    try:
        return URL.build(scheme="https", host=host).raw_host or ""
    except ValueError:
        raise HostInvalid("it contains characters that are not allowed in a host name") from None
