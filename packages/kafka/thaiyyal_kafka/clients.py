"""Runs each librdkafka producer and consumer in a thread, and passes their results to the event loop."""

from __future__ import annotations

import asyncio
import queue
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

waiting_messages_max: Final = 2000  # Per partition. Fetching pauses until the buffer is read.
waiting_bytes_max: Final = 1 << 20

_POLL_S: Final = 0.2  # The longest time until a thread notices a command.

_PRODUCER: Final = {
    # All in-sync replicas must acknowledge, and the library's own retries write no duplicates.
    "enable.idempotence": True,
    "partitioner": "murmur2_random",  # Maps keys to the same partitions as the Java client.
    "linger.ms": 1,
    "message.max.bytes": 64 << 20,  # High, so that the topic's own limit applies.
    "queue.buffering.max.kbytes": 128 << 10,
}
_CONSUMER: Final = {
    "group.id": "thaiyyal",  # The library requires a group, but it is never joined.
    "enable.auto.commit": False,
    "enable.auto.offset.store": False,
    "enable.partition.eof": True,
    "auto.offset.reset": "error",
    "isolation.level": "read_committed",
    "check.crcs": True,
    "queued.min.messages": waiting_messages_max,
    "queued.max.messages.kbytes": 8 << 10,
    "max.partition.fetch.bytes": 128 << 10,  # Small, because each pause discards prefetched data.
    "fetch.queue.backoff.ms": 20,
}


class _Served:
    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._is_closing = False
        self._thread = threading.Thread(target=self._serve, name=type(self).__name__, daemon=True)
        self._thread.start()

    async def close(self) -> None:
        self._is_closing = True
        await asyncio.to_thread(self._thread.join)

    def _serve(self) -> None:
        raise NotImplementedError

    def _tell(self, call: Callable[..., object], *arguments: object) -> None:
        with suppress(RuntimeError):  # The event loop is closed.
            self._loop.call_soon_threadsafe(call, *arguments)


class Sender(_Served):
    """A producer that the steps of a connection share."""

    def __init__(self, settings: dict[str, Any], timeout_s: float) -> None:
        self._producer = Producer(settings | _PRODUCER | {"delivery.timeout.ms": int(timeout_s * 1000)})
        super().__init__()

    def send(self, topic: str, **parts: Any) -> asyncio.Future[tuple[Any, Any]]:
        """Queue a message, and return a future of `(error or None, message)`. If this raises, nothing was sent."""
        report = self._loop.create_future()

        def settle(*outcome: object) -> None:
            if not report.done():
                report.set_result(outcome)

        self._producer.produce(topic, on_delivery=partial(self._tell, settle), **parts)
        return report

    def _serve(self) -> None:
        while not self._is_closing:
            with suppress(
                KafkaException, SystemError
            ):  # A fatal error also appears in the delivery reports and in the next `send`.
                self._producer.poll(_POLL_S)
        self._producer.purge()
        self._producer.flush(0)
        del self._producer


class Feed:
    """Buffers the fetched messages of one partition. `end` is the offset after its last known message."""

    def __init__(self, topic: str, partition: int) -> None:
        self.key = (topic, partition)
        self.end = 0
        self.messages: list[Any] = []
        self.size = 0
        self.has_news = asyncio.Event()
        self.is_paused = False


class Fetcher(_Served):
    """Shares one consumer among many partitions, with at most one feed for each partition.

    A consumer starts a thread for each broker, so one consumer per partition would exhaust the host's address space.
    """

    def __init__(self, settings: dict[str, Any]) -> None:
        self._consumer = Consumer(settings | _CONSUMER)
        self.keys: set[tuple[str, int]] = set()
        self._topic_ids: dict[str, str] = {}
        self._orders: queue.SimpleQueue[Callable[[], object]] = queue.SimpleQueue()
        self._assigned: dict[tuple[str, int], Feed] = {}  # Only the consumer thread uses this.
        self._feeds_lock = threading.Lock()
        self._failure: Exception | None = None
        super().__init__()

    def takes(self, feed: Feed, topic_id: str) -> bool:
        """Return whether this consumer can serve the feed.

        It cannot serve a recreated topic, because the library caches the partition leaders of the old one.
        """
        is_same = self._topic_ids.get(feed.key[0], topic_id) == topic_id
        return is_same and feed.key not in self.keys and self._failure is None

    def add(self, feed: Feed, topic_id: str, offset: int, epoch: int) -> None:
        """Start fetching at `offset`. With a leader `epoch` other than -1, the library reports a truncated log."""
        self.keys.add(feed.key)
        self._topic_ids[feed.key[0]] = topic_id
        self._orders.put(partial(self._assign, feed, offset, epoch))

    def remove(self, feed: Feed) -> None:
        self.keys.remove(feed.key)
        self._orders.put(partial(self._unassign, feed))

    async def take(self, feed: Feed, wait_s: float) -> list[Any]:
        """Return the buffered messages, or an empty list after `wait_s`. Raises KafkaException.

        The library also reports errors as messages.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                await feed.has_news.wait()
        if self._failure is not None:
            raise self._failure
        with self._feeds_lock:
            feed.has_news.clear()
            taken, feed.messages, feed.size = feed.messages, [], 0
            if feed.is_paused:
                feed.is_paused = False
                self._orders.put(partial(self._consumer.resume, [TopicPartition(*feed.key)]))
        return taken

    def _assign(self, feed: Feed, offset: int, epoch: int) -> None:
        self._assigned[feed.key] = feed
        self._consumer.incremental_assign([TopicPartition(*feed.key, offset, leader_epoch=epoch)])

    def _unassign(self, feed: Feed) -> None:
        del self._assigned[feed.key]
        # Otherwise the partition would stay paused for its next reader.
        self._consumer.resume([TopicPartition(*feed.key)])
        self._consumer.incremental_unassign([TopicPartition(*feed.key)])

    def _serve(self) -> None:
        try:
            while not self._is_closing:
                while not self._orders.empty():
                    self._orders.get()()
                if (first := self._consumer.poll(_POLL_S)) is not None:
                    self._hand_out([first, *self._consumer.consume(waiting_messages_max, 0)])
        except Exception as error:
            self._failure = error
        finally:
            self._consumer.close()

    def _hand_out(self, fetched: list[Any]) -> None:
        parts: dict[Feed, list[Any]] = {}
        for each in fetched:
            if feed := self._assigned.get((each.topic(), each.partition())):
                parts.setdefault(feed, []).append(each)
            elif each.error() and each.error().code() == KafkaError._FATAL:
                raise KafkaException(each.error())
        for feed, messages in parts.items():
            place = TopicPartition(*feed.key)
            feed.end = self._consumer.get_watermark_offsets(place, cached=True)[1]
            with self._feeds_lock:
                feed.messages += messages
                feed.size += sum(map(len, messages))
                is_full = len(feed.messages) >= waiting_messages_max or feed.size >= waiting_bytes_max
                feed.is_paused |= is_full
            if is_full:
                self._consumer.pause([place])
            self._tell(feed.has_news.set)
