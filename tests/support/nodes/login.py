"""Authenticates tests to real nodes with the local credential that each node writes, as the CLI does.

Use `session()` for aiohttp. Importing this module, as tests/support/nodes/node_process.py does, also authenticates
`urlopen`.
"""

from __future__ import annotations

import urllib.request
from typing import Any

import aiohttp

from thaiyyal._transport.credentials import find_local_access


def headers(address: str) -> dict[str, str]:
    """Return the authorization header for a local node, or {} if no node has written a credential for this URL."""
    access = find_local_access(address)
    return {} if access is None else {"Authorization": f"Bearer {access.token}"}


async def _log_in(
    request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    if "Authorization" not in request.headers:
        request.headers.update(headers(str(request.url)))
    return await handler(request)


def session(**options: Any) -> aiohttp.ClientSession:
    """Return a session whose requests are authenticated, even after the node has restarted."""
    return aiohttp.ClientSession(middlewares=(_log_in,), **options)


class _Login(urllib.request.BaseHandler):
    def http_request(self, request: urllib.request.Request) -> urllib.request.Request:
        if not request.has_header("Authorization"):
            for name, value in headers(request.full_url).items():
                request.add_unredirected_header(name, value)
        return request


urllib.request.install_opener(urllib.request.build_opener(_Login()))
