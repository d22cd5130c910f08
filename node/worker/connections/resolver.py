"""From a name to the addresses that may be connected to, by the operator's rules (`workflow.steps.url_rules`).

For `http` steps and for the relay alike: every address is checked, one bad address refuses the name, and whoever
connects takes these addresses and never the name again.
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
"""For a name that a proxy will look up: many networks behind one have no names of others."""

AddressLookup = Callable[[str, int], Awaitable[list[str]]]
"""(name, port) -> its addresses. Raises OSError when there are none."""

_STRICTEST: Final = Settings()


async def lookup_addresses(host: str, port: int, threads: Executor | None = None) -> list[str]:
    """From the system's resolver, in these threads or those of the loop. Raises OSError when there are none."""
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
    """Of a name or an address, not checked yet. Raises OSError."""
    literal = parse_address(host)
    return [str(literal)] if literal is not None else await lookup(host, port)


async def addresses_behind_proxy(host: str, port: int, lookup: AddressLookup) -> list[str]:
    """As far as they are known here; none: only the proxy knows them, and has rules of its own."""
    try:
        async with asyncio.timeout(proxied_lookup_s):
            return await addresses_of(host, port, lookup)
    except OSError:  # timeouts too
        return []


def check_addresses(host: str, addresses: Iterable[str], settings: Settings) -> None:
    """Raises UrlRefused."""
    for address in addresses:
        check_address(host, address, settings)


@lru_cache(maxsize=4096)
def is_public(address: str) -> bool:
    """Would a node reach it that allows nothing else?"""
    parsed = parse_address(address)
    return parsed is not None and address_problem(parsed, _STRICTEST) is None
