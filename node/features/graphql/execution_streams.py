"""Serves the `events` and `logs` subscriptions, by reading the HTTP route's stream and resolving each item.

Events and log lines have no relations to other objects, so a document gives the same result for everyone who receives
the item.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import re
from collections import OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final
from urllib.parse import urlencode

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.api.call import Call
from node.api.responses.problems import ApiError, invalid_value
from node.errors import Unavailable
from node.features.graphql.api_bridge import GraphqlApiBridge
from node.features.graphql.changes import TICK_S, TRIES_MAX
from node.features.graphql.cursors import cursor_bytes
from node.features.graphql.resolver.messages import (
    GraphqlJob,
    GraphqlResult,
    JobDone,
    OperationRequest,
    SubscriptionSpec,
)
from node.features.graphql.responses import SubscriptionMessage, encode_response

_BATCH_SIZE: Final = 200  # events or log lines per job
_CACHED_BATCHES_MAX: Final = 256  # the most recently resolved
_CACHED_BATCH_BYTES_MAX: Final = 16 * 1024  # larger batches are not cached
_CURSOR_CHARS_MAX: Final = 16 * 1024
_EVENT: Final = re.compile(rb"^event: (.*)\ndata: (.*)$", re.MULTILINE)


class _Item(Struct):
    """The fields that identify an event or a log line."""

    seq: int = 0
    id: str = ""


_item_of: Final = msgspec.json.Decoder(_Item).decode


class ExecutionStreamPosition:
    """Tracks a subscriber's progress. Each node numbers its steps' log lines, which arrive in that order."""

    def __init__(self, subscribed: SubscriptionSpec, after: str | None) -> None:
        """Raises `ApiError` if `after` is invalid."""
        self._is_log_stream = subscribed.stream == "logs"
        self._numbers: dict[str, int] = {}
        if not self._is_log_stream:
            if after and not re.fullmatch("[0-9]{1,15}", after):
                raise invalid_value("after", f"{after[:100]!a} is not a valid event `seq`")
            parameters = {"after": after} if after else {}
        else:
            parameters = {"step": subscribed.arguments["step"]} if "step" in subscribed.arguments else {}
            self._numbers = _numbers_of(after) if after else {}
        self._already_received = dict(self._numbers)
        operation = "followLogs" if self._is_log_stream else "followExecution"
        self.request = OperationRequest(
            operation, (subscribed.arguments["execution"],), urlencode(parameters)
        )

    def advance(self, item: bytes) -> str | None:
        """Return the cursor after `item`, or None if the subscriber has already received it."""
        found = _item_of(item)
        if not self._is_log_stream:
            return str(found.seq)
        node, _, number = found.id.rpartition("-")
        if int(number) <= self._already_received.get(node, -1):
            return None
        self._numbers[node] = max(int(number), self._numbers.get(node, -1))
        return base64.urlsafe_b64encode(msgspec.msgpack.encode(self._numbers)).decode().rstrip("=")


def _numbers_of(cursor: str) -> dict[str, int]:
    try:
        packed = cursor_bytes(cursor[:_CURSOR_CHARS_MAX])
        return msgspec.msgpack.decode(packed, type=dict[str, int])
    except ValueError, msgspec.MsgspecError:
        advice = "Pass the `extensions.cursor` of a `logs` message."
        raise ApiError(
            "invalid_value", f"after: {cursor[:100]!r} is not a valid log cursor", what_to_do=advice
        ) from None


class _ResultCache(OrderedDict[tuple[bytes, ...], asyncio.Future[list[GraphqlResult] | None]]):
    """One server's recent results, keyed by subscription key and items. None means that resolving did not succeed."""


async def follow(
    call: Call,
    job: GraphqlJob,
    subscribed: SubscriptionSpec,
    parts: AsyncIterator[bytes] | None,
    position: ExecutionStreamPosition,
) -> AsyncGenerator[SubscriptionMessage | None]:
    """Yield messages until the execution ends, and None after each second without one.

    `parts` is the route's stream, which this function closes, or None if nothing more will arrive. Raises `Unavailable`
    if the subscriber should resume on another node.
    """
    if parts is None:
        return
    next_part: asyncio.Future[bytes | None] | None = None
    try:
        while True:
            next_part = asyncio.ensure_future(anext(parts, None))
            while not (await asyncio.wait([next_part], timeout=TICK_S))[0]:
                yield None
            if call.server.stopping.is_set():
                raise Unavailable("the node is stopping")
            if (part := next_part.result()) is None:
                return
            events = _EVENT.findall(part)
            for at in range(0, len(events), _BATCH_SIZE):
                new = [(item, position.advance(item)) for item in _items(events[at : at + _BATCH_SIZE])]
                new = [each for each in new if each[1] is not None]
                results = await _results(call, job, subscribed.key, [item for item, _ in new]) if new else []
                for result, (_, cursor) in zip(results, new, strict=True):
                    yield SubscriptionMessage(encode_response(result, cursor or ""), cursor or "")
                await asyncio.sleep(0)
    finally:
        if next_part is not None and next_part.cancel():
            await asyncio.wait([next_part])
        if hasattr(parts, "aclose"):
            await parts.aclose()


def _items(events: list[tuple[bytes, bytes]]) -> list[bytes]:
    """Return the data of the server-sent events. Raises `Unavailable` if one reports a problem."""
    for kind, data in events:
        if kind == b"problem":
            raise Unavailable(msgspec.json.decode(data)["detail"])
    return [data for kind, data in events if kind != b"end"]


async def _results(call: Call, job: GraphqlJob, key: bytes, items: list[bytes]) -> list[GraphqlResult]:
    """Resolve the items, sharing the results among equivalent subscriptions. Raises `Unavailable`."""
    if sum(map(len, items)) > _CACHED_BATCH_BYTES_MAX:
        return await _resolve(call, job, items)
    cache, name = call.server.singleton(_ResultCache), (key, *items)
    if name in cache and (results := await asyncio.shield(cache[name])) is not None:
        return results
    loop = asyncio.get_running_loop()
    own = cache[name] = loop.create_future()
    if len(cache) > _CACHED_BATCHES_MAX:
        cache.popitem(last=False)
    loop.call_later(TICK_S, cache.pop, name, None)  # decrypted values must not stay in memory
    results = None
    try:
        results = await _resolve(call, job, items)
        return results
    finally:
        own.set_result(results if results and not any(each.errors for each in results) else None)


async def _resolve(call: Call, job: GraphqlJob, items: list[bytes]) -> list[GraphqlResult]:
    """Resolve the items, retrying if the resolver process is lost. Raises `Unavailable` if all attempts fail."""
    for _ in range(TRIES_MAX):
        with contextlib.suppress(Unavailable):
            done = await GraphqlApiBridge(call).resolve(replace(job, items=items))
            if isinstance(done, JobDone) and len(done.results) == len(items):
                return done.results
    raise Unavailable("the GraphQL process is not responding; see the node's log")
