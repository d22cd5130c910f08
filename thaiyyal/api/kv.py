"""`client.kv`: the key-value store of the cluster.

    flag = await client.kv.put("flags/new-checkout", True)
    await client.kv.put("flags/new-checkout", False, if_revision=flag.revision)  # compare and set

The store is linearizable. Once a write has returned, every later read sees it, on any node.
"""

from __future__ import annotations

from typing import Final
from urllib.parse import quote

from thaiyyal._generated.kv import KeyValueRequests
from thaiyyal._generated.kv import Value as Value
from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode, decode_all
from thaiyyal._transport.paging import page_query

_STALE: Final = {"consistency": "stale"}


class KeyValueCalls(KeyValueRequests):
    """The methods of `client.kv`. Each can raise `ApiError` or `Unreachable`.

    Every write has its own idempotency key, so a retry after a lost response is safe.
    """

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def get(self, key: str, *, stale: bool = False) -> Value:
        """Return a value, or fail with `not_found`. `stale` reads the node's replica, even without a leader."""
        return decode(Value, await self._connection.call("GET", _path(key), query=_STALE if stale else None))

    async def list(
        self, *, prefix: str = "", limit: int = 100, cursor: str | None = None, stale: bool = False
    ) -> tuple[tuple[Value, ...], str | None]:
        """Return a page of values, sorted by key, and the cursor for the next page."""
        query = {"prefix": prefix} | page_query(limit, cursor)
        response = await self._connection.call("GET", "/v1/kv", query=query | _STALE if stale else query)
        return decode_all(Value, response["items"]), response["cursor"]


def _path(key: str) -> str:
    return f"/v1/kv/{quote(key, safe='')}"
