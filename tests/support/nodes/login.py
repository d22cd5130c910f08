"""How tests get into real nodes: by the credential that each node writes for its own user, as its commands do.

`session()` is aiohttp's, and `urlopen` works too once this module is imported (tests/node_process.py does).
"""

from __future__ import annotations

import urllib.request
from typing import Any

import aiohttp

from thaiyyal._transport.credentials import find_local_access


def headers(address: str) -> dict[str, str]:
    """What a node of this machine wants to see; nothing for an address where no node has written any."""
    access = find_local_access(address)
    return {} if access is None else {"Authorization": f"Bearer {access.token}"}


async def _log_in(
    request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    if "Authorization" not in request.headers:
        request.headers.update(headers(str(request.url)))
    return await handler(request)


def session(**options: Any) -> aiohttp.ClientSession:
    """A session whose requests are logged in, also after the node was started again."""
    return aiohttp.ClientSession(middlewares=(_log_in,), **options)


class _Login(urllib.request.BaseHandler):
    def http_request(self, request: urllib.request.Request) -> urllib.request.Request:
        if not request.has_header("Authorization"):
            for name, value in headers(request.full_url).items():
                request.add_unredirected_header(name, value)
        return request


urllib.request.install_opener(urllib.request.build_opener(_Login()))
