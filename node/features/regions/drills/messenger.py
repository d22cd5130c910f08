"""Sends the leader's drill messages to the region's nodes, and collects their responses."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection
from typing import Final

import msgspec
from msgspec.structs import replace

from node.errors import Unavailable
from node.features.regions.drills.protocol import (
    RENEW_INTERVAL_S,
    DrillMessage,
    DrillMessageKind,
    DrillResponse,
)

log = logging.getLogger(__name__)

RESPONSE_TIMEOUT_S: Final = 2.5
"""The response timeout. It allows for opening a new connection to a distant region."""

_decode: Final = msgspec.msgpack.Decoder(DrillResponse).decode


class DrillMessenger:
    """Sends the messages of one drill under one leader. A slow node does not delay the others."""

    def __init__(self, transport: Callable[[str, bytes], Awaitable[bytes]]) -> None:
        self._transport = transport
        self._time = asyncio.get_running_loop().time
        self._in_flight: dict[asyncio.Task[None], str] = {}
        self._sent_at: dict[str, float] = {}
        self.kind: DrillMessageKind | None = None
        """The kind of the last message."""
        self.responses: dict[str, DrillResponse] = {}
        """The latest response of each node that acknowledged a message of the current kind."""

    def due(self, kind: DrillMessageKind, nodes: Collection[str]) -> list[str]:
        """Return the nodes that should get a message of this kind now."""
        if kind != self.kind:
            return list(nodes)
        if kind == "get_ready":  # Send it only once, because cancelling a message closes its connection.
            nodes = [id for id in nodes if id not in self.responses]
        before = self._time() - RENEW_INTERVAL_S
        # A lease renewal must not wait for a hanging one, or it would arrive after the lease has expired.
        busy = set() if kind == "be_silent" else set(self._in_flight.values())
        return [id for id in nodes if id not in busy and self._sent_at.get(id, before) <= before]

    def send(
        self, message: DrillMessage, nodes: Collection[str], *, have_reported_tasks: Collection[str] = ()
    ) -> None:
        """Send the message to the nodes that are due."""
        due = self.due(message.kind, nodes)
        if message.kind != self.kind:
            self.kind, self.responses = message.kind, {}
            self._sent_at.clear()
            self.cancel()
        payload = msgspec.msgpack.encode(message)
        shorter = msgspec.msgpack.encode(replace(message, wants_tasks=False))
        for id in due:
            self._sent_at[id] = self._time()
            work = self._send_to(id, shorter if id in have_reported_tasks else payload)
            task = asyncio.create_task(work, name=f"drill {id}")
            self._in_flight[task] = id
            task.add_done_callback(self._in_flight.pop)

    async def _send_to(self, id: str, payload: bytes) -> None:
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                self.responses[id] = _decode(await self._transport(id, payload))
        except (TimeoutError, Unavailable, ValueError, msgspec.MsgspecError, RecursionError) as error:
            if self.responses.pop(id, None) is not None:
                why = str(error) or f"no response within {RESPONSE_TIMEOUT_S:g} s"
                fields = {"event": "drill.unheard", "peer": id, "error": why}
                log.info("a node did not accept a drill message", extra=fields)

    async def finish(self) -> None:
        """Wait until every message in flight has a response or has timed out."""
        if self._in_flight:
            await asyncio.wait(list(self._in_flight))

    def cancel(self) -> None:
        """Cancel the messages in flight."""
        for task in self._in_flight:
            task.cancel()
