"""`client.kv`: the key-value store of the cluster.

    flag = await client.kv.put("flags/new-checkout", True)
    await client.kv.put("flags/new-checkout", False, if_revision=flag.revision)  # compare and set

The store is linearizable. Once a write has returned, every later read sees it, on any node.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection
from thaiyyal._transport.decoding import decode, decode_all, json_key
from thaiyyal._transport.paging import page_query

_STALE: Final = {"consistency": "stale"}


@dataclass(frozen=True, slots=True)
class Value:
    """A value at one revision. Revisions are unique across all values."""

    key: str
    value: Any
    revision: int
    changed_at: str
    classes: tuple[str, ...] = field(default=(), metadata=json_key("class"))
    """The data classes of the value. `value` is masked for callers who may not read them."""


class KeyValueCalls:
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

    async def put(
        self,
        key: str,
        value: Any,
        *,
        if_revision: int | None = None,
        classes: str | Sequence[str] | None = None,
        subject: str | Sequence[str] | None = None,
    ) -> Value:
        """Store a JSON value of up to 32 KiB.

        With `if_revision`, the call fails with `conflict` unless that is the current revision. 0 requires a new key.

        `classes` gives the value's data classes, such as `payment`, and `subject` its data subject. Pass them again
        with every update of such a value.
        """
        more = {"if_revision": if_revision, "class": classes, "subject": subject}
        body = {"value": value} | {name: each for name, each in more.items() if each is not None}
        return decode(
            Value, await self._connection.call("PUT", _path(key), body=body, key=secrets.token_hex(12))
        )

    async def delete(self, key: str, *, if_revision: int | None = None) -> None:
        """Delete a value, or fail with `not_found`."""
        query = {} if if_revision is None else {"if_revision": str(if_revision)}
        await self._connection.call("DELETE", _path(key), query=query, key=secrets.token_hex(12))


def _path(key: str) -> str:
    return f"/v1/kv/{quote(key, safe='')}"
