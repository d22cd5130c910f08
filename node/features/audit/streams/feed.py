"""Reads, formats and sends the records of one stream on the leader, and tracks their delivery.

A feed has two positions:

- `sent`: handed to the receiver. The reported lag and the marks (periodic checkpoint messages) use it.
- `confirmed`: known to have arrived. It is replicated, and `sent` is reset to it after any failure.

New records have priority. If a receiver is far behind when it recovers, the gap becomes a backlog, which is sent in the
remaining time at a limited rate. Records are formatted in slices that yield to the event loop, because a thread would
hold the GIL for longer than a slice takes.
"""

from __future__ import annotations

import asyncio
import logging
import random
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from node.errors import ThaiyyalError
from node.features.audit.storage.reader import AuditRecordRange
from node.features.audit.streams.formatter import AuditStreamFormatter
from node.features.audit.streams.progress import StreamProgress
from node.features.audit.streams.sink import AuditSink, SinkUnavailable, in_flight_bytes_max
from node.features.audit.streams.source import AuditStreamSource
from node.supervision.supervisor import report_fault
from node.system.beat import BEAT_S, until_beat
from thaiyyal._backoff import backoff_s

log = logging.getLogger(__name__)

_SLICE: Final = 200
"""The number of records formatted per event loop iteration. They take 0.3 ms, or 2 ms as OCSF."""
_FULL_READ_RECORDS: Final = 200
"""After a read of this size, more records may be ready. After a smaller one, wait for the store's next flush."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamTiming:
    """The intervals, timeouts and limits that all streams share."""

    poll_s: float = BEAT_S  # Matches the store's flush interval.
    mark_s: float = 60.0
    resend_s: float = 60.0  # How long a syslog receiver may hold data only in memory.
    # The interval between delivery checks. It is shorter than the idle timeout of proxies.
    settle_s: float = 15.0
    answer_s: float = 30.0  # Per request, connection attempt or partial write.
    retry_s: float = 1.0  # Doubles after each further failure.
    retry_s_max: float = 30.0
    down_after_s: float = 30.0  # Shorter failures get no audit record.
    commit_s: float = 10.0  # The interval for replicating positions. A new leader resends this much.
    in_order_max: int = 10_000  # After a reconnect, a gap of more records than this becomes backlog.


class AuditStreamFeed:
    """Delivers one stream and tracks its progress. `run` may be cancelled at any time."""

    def __init__(
        self,
        name: str,
        progress: StreamProgress,
        *,
        source: AuditStreamSource,
        formatter: AuditStreamFormatter,
        open_sink: Callable[[], AuditSink],
        backlog_per_s: int,
        timing: StreamTiming,
        is_suspended: Callable[[], bool] = lambda: False,
    ) -> None:
        """Create a feed. `open_sink` may raise `SinkUnavailable`. No new send starts while `is_suspended`
        returns True.
        """
        self.sent = self.confirmed = progress
        self.has_succeeded = False
        """Whether the feed has worked since its start or its last failure."""
        self.failing_since = 0.0
        """The cluster time at which the failures started, or 0 if the feed is not failing."""
        self.problem = ""
        self.backlog_problem = ""
        self.is_sending = False
        self._is_suspended = is_suspended
        self._name = name
        self._source = source
        self._formatter = formatter
        self._open_sink = open_sink
        self._backlog_per_s = backlog_per_s
        self._timing = timing
        self._time = asyncio.get_running_loop().time
        self._read_by_receiver: deque[tuple[float, StreamProgress]] = deque()
        self._backlog_due = 0.0

    async def run(self) -> None:
        """Deliver records until cancelled, retrying with backoff."""
        failures = 0
        while True:
            try:
                await self._serve()
            except SinkUnavailable as error:
                problem, retry_after_s = error.text, error.retry_after_s
            except ThaiyyalError as error:
                problem, retry_after_s = f"the audit log cannot be read: {error.message}", 0.0
            except Exception as error:  # The other streams continue.
                report_fault(error)
                log.exception(
                    "an audit stream failed unexpectedly",
                    extra={"event": "audit.stream_fault", "stream": self._name},
                )
                problem, retry_after_s = "internal error; see the leader's log", 0.0
            failures = 0 if self.has_succeeded else failures + 1
            pause_s = backoff_s(failures, self._timing.retry_s, self._timing.retry_s_max)
            self.sent, self.has_succeeded, self.problem = self.confirmed, False, problem
            self.failing_since = self.failing_since or self._source.now()
            self._read_by_receiver.clear()
            await asyncio.sleep(max(retry_after_s, pause_s * random.uniform(0.5, 1.0)))  # noqa: S311 - only jitter

    async def _serve(self) -> None:
        """Open a sink and send records until it fails."""
        sink = self._open_sink()
        try:
            await self._start(sink)
            timing = self._timing
            mark_due, settle_due = self._time() + timing.mark_s, self._time() + timing.settle_s
            while True:
                sink.check()
                while self._is_suspended():
                    await until_beat(timing.poll_s)
                self.is_sending = True
                has_more = await self._send_new(sink)
                finished_backlog = not has_more and await self._send_backlog(sink)
                self.is_sending = False
                self.has_succeeded, self.failing_since, self.problem = True, 0.0, ""
                soon = self._time() + timing.poll_s / 2
                if finished_backlog or mark_due <= soon:
                    mark_due = self._time() + timing.mark_s
                    await sink.send_mark(self._mark(sink))
                if settle_due <= soon and self.sent != self.confirmed:
                    settle_due = self._time() + timing.settle_s
                    await self._settle(sink)
                if not has_more:
                    await self._wait_for_work()
        finally:
            self.is_sending = False
            await sink.close()

    async def _start(self, sink: AuditSink) -> None:
        await sink.send_mark(self._mark(sink))
        await sink.settle()
        if self._source.head_number - self.sent.up_to > self._timing.in_order_max:
            head = await self._source.head()
            self._update_progress(sink, self.sent.skip_to(head.number, head.hash))
        elif not self.failing_since:
            # Flush, so that the stream's creator sees immediately whether records are accepted.
            await self._source.head()

    async def _wait_for_work(self) -> None:
        wait_s = self._backlog_due - self._time()
        if self.sent.owed and wait_s < self._timing.poll_s:
            await asyncio.sleep(max(0.0, wait_s))
        else:
            await until_beat(self._timing.poll_s)

    async def _send_new(self, sink: AuditSink) -> bool:
        """Send a batch of new records. Return whether more may be ready."""
        after = self.sent.up_to
        if self._source.head_number <= after:
            return False
        read = await self._source.read_new(after)
        if not read.texts and read.end.number <= after:
            return False
        progress = await self._send(sink, read, self.sent.with_lost(after + 1, read.start.number))
        self._update_progress(sink, progress.advance_to(read.end.number, read.end.hash))
        return len(read.texts) >= _FULL_READ_RECORDS

    async def _send_backlog(self, sink: AuditSink) -> bool:
        """Send a backlog batch if one is due. Return whether it completed the backlog."""
        if not self.sent.owed or self._time() < self._backlog_due - self._timing.poll_s / 100:
            return False
        (first, last), started_at = self.sent.owed[0], self._time()
        try:
            read = await self._source.read_backlog(first - 1, min(last, first - 1 + self._backlog_per_s))
        except ThaiyyalError as error:  # An unreachable archive must not delay new records.
            self.backlog_problem = f"its backlog cannot be read: {error.message}"
            self._backlog_due = self._time() + self._timing.retry_s_max
            return False
        self.backlog_problem = ""
        progress = await self._send(sink, read, self.sent.with_lost(first, min(last, read.start.number)))
        self._update_progress(sink, progress.advance_backlog_to(max(first - 1, read.end.number)))
        share_s = len(read.texts) / self._backlog_per_s if read.end.number >= first else self._timing.poll_s
        self._backlog_due = started_at + share_s
        return not self.sent.owed

    async def _send(
        self, sink: AuditSink, read: AuditRecordRange, progress: StreamProgress
    ) -> StreamProgress:
        texts: list[bytes] = []
        messages: list[bytes] = []
        size = 0
        for start in range(0, len(read.texts), _SLICE):
            if start:
                await asyncio.sleep(0)
            chosen = self._formatter.select(read.texts[start : start + _SLICE])
            framed = sink.frame_records(chosen, self._formatter.format_records(chosen))
            more = sum(map(len, framed)) + len(framed)
            if size + more > in_flight_bytes_max:
                progress = await self._send_batch(sink, texts, messages, progress)
                texts, messages, size = [], [], 0
            texts += chosen
            messages += framed
            size += more
        return await self._send_batch(sink, texts, messages, progress)

    async def _send_batch(
        self, sink: AuditSink, texts: Sequence[bytes], messages: Sequence[bytes], progress: StreamProgress
    ) -> StreamProgress:
        if not texts:
            return progress
        return progress.with_sent(len(texts), await sink.send(texts, messages, lambda: self._mark(sink)))

    def _update_progress(self, sink: AuditSink, progress: StreamProgress) -> None:
        self.sent = progress
        if sink.confirms:
            self.confirmed = progress

    async def _settle(self, sink: AuditSink) -> None:
        """Confirm the data that a syslog receiver had read `resend_s` ago, provided that it is still reading."""
        started_at, waiting = self._time(), self._read_by_receiver
        await sink.settle()
        waiting.append((started_at, self.sent))
        while waiting and waiting[0][0] + self._timing.resend_s - self._timing.poll_s <= started_at:
            self.confirmed = waiting.popleft()[1]

    def _mark(self, sink: AuditSink) -> bytes:
        at = int(self._source.now() * 1000)
        return sink.frame_mark(at, self._formatter.format_mark(self.sent, at))
