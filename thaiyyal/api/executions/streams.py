"""Follows the values that an execution emits, for `Client.stream`."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Literal, cast

import aiohttp

from thaiyyal._transport.connection import ClusterConnection, StreamFailures


@dataclass(frozen=True, kw_only=True)
class StreamEvent:
    """An event of an execution's stream.

    A `value` was emitted by `step`. A `reset` discards the earlier values with the same `execution_id`, `step` and
    `path`. A `gap` has the `reason` why values are missing, and a `message` that explains it.
    """

    kind: Literal["value", "reset", "gap"]
    offset: str | None
    """Pass this to `Client.stream` to resume after this event."""
    execution_id: str
    value: Any = None
    step: str = ""
    path: tuple[int, ...] = ()
    attempt: int = 0
    reason: str = ""
    message: str = ""


async def follow_stream(
    connection: ClusterConnection, path: str, offset: str | None
) -> AsyncGenerator[StreamEvent]:
    """Yield the events after an offset, and resume at another node if the connection breaks."""
    failures, source = StreamFailures(), dict[str, Any]()
    while True:
        address = connection.choose(failures)
        try:
            async with aclosing(connection.events(address, path, {}, last_id=offset)) as events:
                async for kind, data in events:
                    if kind == "end":
                        return
                    failures.in_a_row = 0
                    offset = data.get("offset", offset)
                    if kind == "source":
                        source = data
                    elif kind in ("message", "reset", "gap"):
                        about = source if kind == "message" else data
                        yield StreamEvent(
                            kind=cast(Any, "value" if kind == "message" else kind),
                            offset=offset,
                            execution_id=about["execution_id"],
                            value=data.get("value"),
                            step=about.get("step", ""),
                            path=tuple(about.get("path", ())),
                            attempt=about.get("attempt", 0),
                            reason=about.get("reason", ""),
                            message=about.get("message", ""),
                        )
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            connection.lost(address, failures, error)
        await connection.pause(failures.in_a_row)
