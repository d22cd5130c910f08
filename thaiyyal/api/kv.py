"""Small values that the cluster keeps under names: `client.values`.

    flag = await client.values.put("flags/new-checkout", True)
    await client.values.put("flags/new-checkout", False, if_revision=flag.revision)     # only if nobody changed it

Linearizable: who reads after a change was answered sees it, whichever node is asked.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, cast
from urllib.parse import quote

from thaiyyal._transport.connection import ClusterConnection

_STALE: Final = {"consistency": "stale"}


@dataclass(frozen=True, slots=True)
class Value:
    """A value as it was at one revision; no other value ever has the same one."""

    key: str
    value: Any
    revision: int
    changed_at: str
    classes: tuple[str, ...] = ()
    """With any, `value` is a mask for who may not read them."""


class ValueCalls:
    """See the module's docstring. Every method raises ApiError and Unreachable, as those of the client.

    Each change has a key of its own, so that repeating it after a lost answer changes nothing more.
    """

    def __init__(self, connection: ClusterConnection) -> None:
        self._connection = connection

    async def get(self, key: str, *, stale: bool = False) -> Value:
        """`not_found` without one. `stale`: as the node's replica has it, also where no leader is reached."""
        return _parse_value(await self._connection.call("GET", _path(key), query=_STALE if stale else None))

    async def list(
        self, *, prefix: str = "", limit: int = 100, cursor: str | None = None, stale: bool = False
    ) -> tuple[tuple[Value, ...], str | None]:
        """In the order of keys, and a cursor that continues."""
        query = {"prefix": prefix, "limit": str(limit)} | ({} if cursor is None else {"cursor": cursor})
        response = await self._connection.call("GET", "/v1/kv", query=query | _STALE if stale else query)
        return tuple(map(_parse_value, response["items"])), response["cursor"]

    async def put(
        self,
        key: str,
        value: Any,
        *,
        if_revision: int | None = None,
        classes: str | Sequence[str] | None = None,
        subject: str | Sequence[str] | None = None,
    ) -> Value:
        """Keep a JSON value of up to 32 KiB. `if_revision`: only instead of that one, 0: only where there is none;
        else `conflict`. `classes`: of data, such as `payment`; `subject`: whom it is about. Each change of such a
        value gives them again."""
        more = {"if_revision": if_revision, "class": classes, "subject": subject}
        body = {"value": value} | {name: each for name, each in more.items() if each is not None}
        return _parse_value(
            await self._connection.call("PUT", _path(key), body=body, key=secrets.token_hex(12))
        )

    async def delete(self, key: str, *, if_revision: int | None = None) -> None:
        """`not_found` without one."""
        query = {} if if_revision is None else {"if_revision": str(if_revision)}
        await self._connection.call("DELETE", _path(key), query=query, key=secrets.token_hex(12))


class SyncValues:
    """`SyncClient.values`: the methods of `ValueCalls`, blocking."""

    def __init__(self, calls: ValueCalls, wait: Callable[[Coroutine[Any, Any, Any]], Any]) -> None:
        self._calls = calls
        self._wait = wait

    def get(self, key: str, *, stale: bool = False) -> Value:
        """See ValueCalls.get."""
        return cast(Value, self._wait(self._calls.get(key, stale=stale)))

    def list(
        self, *, prefix: str = "", limit: int = 100, cursor: str | None = None, stale: bool = False
    ) -> tuple[tuple[Value, ...], str | None]:
        """See ValueCalls.list."""
        found = self._wait(self._calls.list(prefix=prefix, limit=limit, cursor=cursor, stale=stale))
        return cast(tuple[tuple[Value, ...], str | None], found)

    def put(
        self,
        key: str,
        value: Any,
        *,
        if_revision: int | None = None,
        classes: str | Sequence[str] | None = None,
        subject: str | Sequence[str] | None = None,
    ) -> Value:
        """See ValueCalls.put."""
        return cast(
            Value,
            self._wait(
                self._calls.put(key, value, if_revision=if_revision, classes=classes, subject=subject)
            ),
        )

    def delete(self, key: str, *, if_revision: int | None = None) -> None:
        """See ValueCalls.delete."""
        self._wait(self._calls.delete(key, if_revision=if_revision))


def _path(key: str) -> str:
    return f"/v1/kv/{quote(key, safe='')}"


def _parse_value(response: Mapping[str, Any]) -> Value:
    return Value(
        response["key"],
        response["value"],
        response["revision"],
        response["changed_at"],
        tuple(response.get("class", ())),
    )
