"""Resolves host names and checks their addresses against the operator's rules (`node.language.steps.url_rules`).

Both `http` steps and the egress proxy use this. If any address is forbidden, the name is refused. Callers must connect
to the checked addresses, and never resolve the name again.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import Executor
from functools import lru_cache, partial
from typing import Final

from node.language.steps.base import Settings
from node.language.steps.url_rules import address_problem, check_address, parse_address

proxied_lookup_s: Final = 2.0
"""The lookup time limit for a proxied host. Many networks with a proxy cannot resolve external names."""

AddressLookup = Callable[[str, int], Awaitable[list[str]]]
"""A function (name, port) that returns IP addresses. Raises `OSError` if there are none."""

_STRICTEST: Final = Settings()


async def lookup_addresses(host: str, port: int, threads: Executor | None = None) -> list[str]:
    """Query the system resolver, in `threads` or the loop's own. Raises `OSError` if there is no address."""
    if host.lower().rstrip(".").endswith(".localhost"):
        host = "localhost"  # RFC 6761, section 6.3; the C library would ask a server
    loop = asyncio.get_running_loop()
    if threads is None:
        found = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_ADDRCONFIG)
    else:
        resolve = partial(socket.getaddrinfo, host, port, type=socket.SOCK_STREAM, flags=socket.AI_ADDRCONFIG)
        found = await loop.run_in_executor(threads, resolve)
    return list(dict.fromkeys(str(entry[4][0]) for entry in found))


async def addresses_of(host: str, port: int, lookup: AddressLookup) -> list[str]:
    """Return the unchecked addresses of a host name or IP literal. Raises `OSError`."""
    literal = parse_address(host)
    return [str(literal)] if literal is not None else await lookup(host, port)


async def addresses_behind_proxy(host: str, port: int, lookup: AddressLookup) -> list[str]:
    """Return a proxied host's addresses, or [] if only the proxy, which has its own rules, can resolve it."""
    try:
        async with asyncio.timeout(proxied_lookup_s):
            return await addresses_of(host, port, lookup)
    except OSError:  # timeouts too
        return []


def check_addresses(host: str, addresses: Iterable[str], settings: Settings) -> None:
    """Raise `UrlRefused` if the settings forbid any of the addresses."""
    for address in addresses:
        check_address(host, address, settings)


@lru_cache(maxsize=4096)
def is_public(address: str) -> bool:
    """Return whether the address is allowed under the strictest settings."""
    parsed = parse_address(address)
    return parsed is not None and address_problem(parsed, _STRICTEST) is None
