"""Runs a trigger in a host: sends its events with backpressure, and acknowledges them on request."""

from __future__ import annotations

import asyncio
import inspect
import json
from collections import deque
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from datetime import datetime
from typing import Any, Final

from thaiyyal.contract.invocation import validate_yielded
from thaiyyal.contract.rounded_numbers import rounded_numbers
from thaiyyal.contract.serialization import unpack
from thaiyyal.contract.triggers import Event, Progress
from thaiyyal.files import in_json
from thaiyyal.host.channel import SendFrame, pack_body
from thaiyyal.host.wire import SAY, message_values_max, unacknowledged_bytes_max, unacknowledged_values_max
from thaiyyal.step_types import StepFailed

ENDED: Final = b"null"
# the minimum size that one value counts as
_VALUE_BYTES: Final = unacknowledged_bytes_max // unacknowledged_values_max
_SMALL_BYTES: Final = 1024  # smaller events have too few values to matter, even in a full prefetch
_CHUNK_BYTES: Final = 1024 * 1024


class HostTriggerReader:
    """One run of a trigger. Its connection stays open after the last event, for the acknowledgements."""

    def __init__(self, send: SendFrame, number: int, prefetch: int) -> None:
        self._send = send
        self._number = number
        self._prefetch = prefetch
        self._unacknowledged: deque[tuple[Callable[[], object] | None, int]] = deque()  # with their sizes
        self._bytes = 0
        self._capacity_freed = asyncio.Event()

    async def read(self, events: AsyncGenerator[Any], *, has_positions: bool) -> None:
        """Forward events to the node until the task is cancelled or the trigger raises."""
        async with aclosing(events):
            async for yielded in events:
                body, values = _encode_event(validate_yielded(yielded, has_positions=has_positions))
                size = max(len(body), values * _VALUE_BYTES)
                self._unacknowledged.append((getattr(yielded, "ack", None), size))
                self._bytes += size
                self._send(SAY, self._number, body)
                while len(self._unacknowledged) >= self._prefetch or self._bytes >= unacknowledged_bytes_max:
                    self._capacity_freed.clear()
                    await self._capacity_freed.wait()
        self._send(SAY, self._number, ENDED)
        await asyncio.Event().wait()

    async def acknowledge(self, count: int) -> None:
        """Acknowledge the oldest `count` events."""
        taken = [self._unacknowledged.popleft() for _ in range(count)]
        self._bytes -= sum(size for _, size in taken)
        self._capacity_freed.set()
        await asyncio.gather(*filter(inspect.isawaitable, [ack() for ack, _ in taken if ack is not None]))


def _encode_event(each: Event | Progress) -> tuple[bytes, int]:
    """Return the packed fields of `node.worker.hosts.interfaces.TriggerItem`, and their approximate number
    of values.
    """
    behind = None if each.behind is None else max(int(each.behind), 0)
    if isinstance(each, Progress):
        return pack_body([False, None, each.position, None, False, behind, str(each.warning)]), 0
    metadata = [each.position, each.id, bool(each.redelivered), behind]
    try:
        rounded = sorted(rounded_numbers(each.json_text)) if each.json_text else []
        body = pack_body([True, each.value, *metadata, str(each.problem), rounded])
        values = _count_values(body) if len(body) > _SMALL_BYTES else 0
        if values <= message_values_max:
            return body, values
        why = (
            f"it has more than {message_values_max} values (limit: message_values_max), so it is stored as JSON text; "
            "send it in parts"
        )
        return pack_body([True, _as_text(each.value), *metadata, why]), 0
    except StepFailed as error:  # a bad event must not block later ones
        return pack_body([True, None, *metadata, error.message]), 0


def _count_values(body: bytes) -> int:
    """Estimate the values in a body by counting commas and opening brackets outside strings and files.

    The body is scanned in chunks to limit memory use.
    """
    text = body.partition(b"\0")[0].replace(b"\\\\", b"").replace(b'\\"', b"")
    count = quotes = 0
    for at in range(0, len(text), _CHUNK_BYTES):
        parts = text[at : at + _CHUNK_BYTES].split(b'"')
        count += sum(map(b"".join(parts[quotes % 2 :: 2]).count, b",[{"))
        quotes += len(parts) - 1
    return count


def _as_text(value: Any) -> str:
    """Return a value as JSON text, with files and times in the API's format. Raises `StepFailed`."""
    body = pack_body(value)
    if b"\0" not in body:
        return body.decode("utf-8", "surrogatepass")
    return json.dumps(
        unpack(body),
        default=lambda each: each.isoformat() if isinstance(each, datetime) else in_json(each),
        ensure_ascii=False,
        separators=(",", ":"),
    )
