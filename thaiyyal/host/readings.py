"""One call of a trigger in a host: its events go to the node as far as there is room, and are acknowledged by its
word."""

from __future__ import annotations

import asyncio
import inspect
from collections import deque
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Any, Final

from thaiyyal.contract.calling import checked
from thaiyyal.contract.triggers import Event, Progress
from thaiyyal.host.line import Line, packed
from thaiyyal.host.wire import SAY, unacknowledged_bytes_max
from thaiyyal.step_types import StepFailed

ENDED: Final = b"null"


class Reading:
    """Its connection stays open behind the last event, for the acknowledgements."""

    def __init__(self, line: Line, number: int, prefetch: int) -> None:
        self._line = line
        self._number = number
        self._prefetch = prefetch
        self._unacknowledged: deque[tuple[Callable[[], object] | None, int]] = deque()  # with their sizes
        self._bytes = 0
        self._has_less = asyncio.Event()

    async def read(self, events: AsyncGenerator[Any, None], *, has_positions: bool) -> None:
        """Until it is cancelled, or the trigger raises."""
        async with aclosing(events):
            async for yielded in events:
                body = _body_of(checked(yielded, has_positions=has_positions))
                self._unacknowledged.append((getattr(yielded, "ack", None), len(body)))
                self._bytes += len(body)
                self._line.send(SAY, self._number, body)
                while len(self._unacknowledged) >= self._prefetch or self._bytes >= unacknowledged_bytes_max:
                    self._has_less.clear()
                    await self._has_less.wait()
        self._line.send(SAY, self._number, ENDED)
        await asyncio.Event().wait()

    async def acknowledge(self, count: int) -> None:
        """The oldest so many."""
        taken = [self._unacknowledged.popleft() for _ in range(count)]
        self._bytes -= sum(size for _, size in taken)
        self._has_less.set()
        await asyncio.gather(*filter(inspect.isawaitable, [ack() for ack, _ in taken if ack is not None]))


def _body_of(each: Event | Progress) -> bytes:
    """The fields of `node.worker.hosts.terms.Read`."""
    behind = None if each.behind is None else max(int(each.behind), 0)
    if isinstance(each, Progress):
        return packed([False, None, each.position, None, False, behind, ""])
    about = [each.position, each.id, bool(each.redelivered), behind]
    try:
        return packed([True, each.value, *about, ""])
    except StepFailed as error:  # it must not hold up those behind it
        return packed([True, None, *about, error.message])
