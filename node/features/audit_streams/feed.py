"""One stream on the node that leads: read, shape, send, and know what has arrived.

    sent        what was handed to the receiver. Marks say this, and so does `behind`.
    confirmed   what it is known to have. This is replicated, and after any failure `sent` goes back to it.

What is new goes first. When a receiver is back, a long way to the head of the log becomes backlog, which gets the time
that is left, at a bounded rate. Records are shaped in slices, between which the loop does its other work: a thread
would hold the interpreter's lock for longer than a slice takes.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from node.beat import BEAT_S, until_beat
from node.coordinator.audit_log.reading import Stretch
from node.errors import ThaiyyalError
from node.features.audit_streams.outlet import Away, Outlet, in_flight_bytes_max
from node.features.audit_streams.progress import Progress
from node.features.audit_streams.shapes import Shape
from node.features.audit_streams.source import Source

log = logging.getLogger(__name__)

_SLICE: Final = 200
"""Records that are shaped in one turn of the loop: 0.3 ms, and 2 ms as OCSF."""
_FULL: Final = 200
"""After a read with so many records more may be waiting; else the next flush of the store brings them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pace:
    """Of all streams."""

    look_s: float = BEAT_S  # for new records: the store is flushed as often
    mark_s: float = 60.0
    resend_s: float = 60.0  # what syslog's receiver has read it may keep in memory for a while
    settle_s: float = 15.0  # between asking whether it has; less than proxies leave a quiet connection open
    answer_s: float = 30.0  # for a request, a connection, or a part of a write
    retry_s: float = 1.0  # after the first failure, then twice as long each time
    retry_s_max: float = 30.0
    down_after_s: float = 30.0  # a shorter failure is not worth a record
    commit_s: float = 10.0  # between entries of the log for places; a new leader sends so much again
    in_order_max: int = 10_000  # records behind which what is new may wait when a receiver is back


class Feed:
    """Owner of how far a stream is. `run` may be cancelled at any time."""

    def __init__(
        self,
        name: str,
        progress: Progress,
        *,
        source: Source,
        shape: Shape,
        open_outlet: Callable[[], Outlet],
        backlog_per_s: int,
        pace: Pace,
        is_held: Callable[[], bool] = lambda: False,
    ) -> None:
        """`open_outlet` raises Away. While it `is_held` it begins to send no records."""
        self.sent = self.confirmed = progress
        self.has_worked = False
        """Since the start, or since its last failure."""
        self.failing_since = 0.0
        """Cluster time; 0 while it is not."""
        self.problem = ""
        self.backlog_problem = ""
        self.is_sending = False
        self._is_held = is_held
        self._name = name
        self._source = source
        self._shape = shape
        self._open_outlet = open_outlet
        self._backlog_per_s = backlog_per_s
        self._pace = pace
        self._time = asyncio.get_running_loop().time
        self._read_by_receiver: deque[tuple[float, Progress]] = deque()
        self._backlog_due = 0.0

    async def run(self) -> None:
        """Until cancelled."""
        pause_s = self._pace.retry_s
        while True:
            try:
                await self._serve()
            except Away as error:
                problem, rest_s = error.text, error.rest_s
            except ThaiyyalError as error:
                problem, rest_s = f"the audit log cannot be read: {error.message}", 0.0
            except Exception:  # no answer of a receiver may end one leader after the other
                log.exception(
                    "a stream has failed", extra={"event": "audit.stream_fault", "stream": self._name}
                )
                problem, rest_s = "a fault of ours; the leader's log has it", 0.0
            pause_s = self._pace.retry_s if self.has_worked else min(2 * pause_s, self._pace.retry_s_max)
            self.sent, self.has_worked, self.problem = self.confirmed, False, problem
            self.failing_since = self.failing_since or self._source.now()
            self._read_by_receiver.clear()
            await asyncio.sleep(max(rest_s, pause_s * random.uniform(0.5, 1.0)))  # noqa: S311 - no secret

    async def _serve(self) -> None:
        """With one outlet, until that fails."""
        outlet = self._open_outlet()
        try:
            await self._begin(outlet)
            pace = self._pace
            mark_due, settle_due = self._time() + pace.mark_s, self._time() + pace.settle_s
            while True:
                outlet.check()
                while self._is_held():
                    await until_beat(pace.look_s)
                self.is_sending = True
                has_more = await self._send_new(outlet)
                is_news = not has_more and await self._send_owed(outlet)
                self.is_sending = False
                self.has_worked, self.failing_since, self.problem = True, 0.0, ""
                soon = self._time() + pace.look_s / 2
                if is_news or mark_due <= soon:
                    mark_due = self._time() + pace.mark_s
                    await outlet.send_mark(self._mark(outlet))
                if settle_due <= soon and self.sent != self.confirmed:
                    settle_due = self._time() + pace.settle_s
                    await self._settle(outlet)
                if not has_more:
                    await self._rest()
        finally:
            self.is_sending = False
            await outlet.close()

    async def _begin(self, outlet: Outlet) -> None:
        await outlet.send_mark(self._mark(outlet))
        await outlet.settle()
        if self._source.head_number - self.sent.up_to > self._pace.in_order_max:
            head = await self._source.head()
            self._note(outlet, self.sent.ahead_to(head.number, head.hash))
        elif not self.failing_since:
            await self._source.head()  # who has just made it learns at once whether records are taken

    async def _rest(self) -> None:
        wait_s = self._backlog_due - self._time()
        if self.sent.owed and wait_s < self._pace.look_s:
            await asyncio.sleep(max(0.0, wait_s))
        else:
            await until_beat(self._pace.look_s)

    async def _send_new(self, outlet: Outlet) -> bool:
        """Is there more at once?"""
        after = self.sent.up_to
        if self._source.head_number <= after:
            return False
        read = await self._source.new(after)
        if not read.texts and read.start.number <= after:
            return False
        progress = await self._send(outlet, read, self.sent.without(after + 1, read.start.number))
        self._note(outlet, progress.on_to(read.end.number, read.end.hash))
        return len(read.texts) >= _FULL

    async def _send_owed(self, outlet: Outlet) -> bool:
        """Was that the end of the backlog?"""
        if not self.sent.owed or self._time() < self._backlog_due - self._pace.look_s / 100:
            return False
        (first, last), began = self.sent.owed[0], self._time()
        try:
            read = await self._source.old(first - 1, min(last, first - 1 + self._backlog_per_s))
        except ThaiyyalError as error:  # an archive that is away holds up nothing that is new
            self.backlog_problem = f"its backlog cannot be read: {error.message}"
            self._backlog_due = self._time() + self._pace.retry_s_max
            return False
        self.backlog_problem = ""
        progress = await self._send(outlet, read, self.sent.without(first, min(last, read.start.number)))
        self._note(outlet, progress.paid_to(max(first - 1, read.end.number)))
        share_s = len(read.texts) / self._backlog_per_s if read.end.number >= first else self._pace.look_s
        self._backlog_due = began + share_s
        return not self.sent.owed

    async def _send(self, outlet: Outlet, read: Stretch, progress: Progress) -> Progress:
        texts: list[bytes] = []
        messages: list[bytes] = []
        size = 0
        for start in range(0, len(read.texts), _SLICE):
            if start:
                await asyncio.sleep(0)
            chosen = self._shape.chosen(read.texts[start : start + _SLICE])
            framed = outlet.framed(chosen, self._shape.bodies(chosen))
            more = sum(map(len, framed)) + len(framed)
            if size + more > in_flight_bytes_max:
                progress = await self._hand_over(outlet, texts, messages, progress)
                texts, messages, size = [], [], 0
            texts += chosen
            messages += framed
            size += more
        return await self._hand_over(outlet, texts, messages, progress)

    async def _hand_over(
        self, outlet: Outlet, texts: Sequence[bytes], messages: Sequence[bytes], progress: Progress
    ) -> Progress:
        if not texts:
            return progress
        return progress.counting(len(texts), await outlet.send(texts, messages, lambda: self._mark(outlet)))

    def _note(self, outlet: Outlet, progress: Progress) -> None:
        self.sent = progress
        if outlet.confirms:
            self.confirmed = progress

    async def _settle(self, outlet: Outlet) -> None:
        """What syslog's receiver had read a minute ago counts, if it still reads."""
        began, waiting = self._time(), self._read_by_receiver
        await outlet.settle()
        waiting.append((began, self.sent))
        while waiting and waiting[0][0] + self._pace.resend_s - self._pace.look_s <= began:
            self.confirmed = waiting.popleft()[1]

    def _mark(self, outlet: Outlet) -> bytes:
        at = int(self._source.now() * 1000)
        return outlet.framed_mark(at, self._shape.mark(self.sent, at))
