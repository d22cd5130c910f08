"""Two in-memory message brokers: a topic with positions, and a queue with redelivery."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from node.worker.hosts.interfaces import (
    AcknowledgementNotSent,
    HostFailed,
    PackageTrigger,
    TriggerItem,
    TriggerReadOptions,
)
from thaiyyal import TriggerContext


@dataclass(eq=False)
class Message:
    value: Any
    id: str | None
    was_delivered: bool = False
    returns: int = 0
    problem: str = ""


class FakeBrokers:
    """Implements `Sources`."""

    def __init__(self) -> None:
        self.topic: dict[str, list[Any]] = {"0": []}
        self.queue: list[Message] = []
        self.acknowledged: list[Message] = []
        self.readings: list[Consumer] = []
        self.acks_to_lose = 0  # The connection breaks before the broker gets the acknowledgement.
        self.answers_to_lose = 0  # The connection breaks after the broker gets the acknowledgement.
        self.warnings: list[str] = []  # The next consumer reports these.
        self.contexts: list[TriggerContext] = []
        self.keepalives = 0  # The number of connections that only keep the queue in use.

    def append(self, *values: Any, partition: str = "0") -> None:
        self.topic.setdefault(partition, []).extend(values)
        self._wake()

    def publish(self, *values: Any, with_ids: bool = False) -> None:
        self.queue += [Message(each, repr(each) if with_ids else None) for each in values]
        self._wake()

    def kill(self, *, forgets: int = 0) -> None:
        """Crash the broker. It loses the last `forgets` acknowledgements, and flags all queued messages as
        redelivered.
        """
        for each in self.readings:
            each.is_broken = True
        for _ in self.acknowledged[:forgets]:
            self.queue.insert(0, self.acknowledged.pop())
        for message in self.queue:
            message.was_delivered = True
        self._wake()

    def _wake(self) -> None:
        for each in self.readings:
            each.news.set()

    async def partitions(self, source: PackageTrigger) -> list[str]:
        return list(self.topic) if source.trigger == "acme.topic" else [""]

    @asynccontextmanager
    async def read(self, source: PackageTrigger, wanted: TriggerReadOptions) -> AsyncIterator[Consumer]:
        consumer = Consumer(self, wanted, is_of_topic=source.trigger == "acme.topic")
        if not wanted.context.prefetch:
            self.keepalives += 1
            try:
                yield consumer
            finally:
                self.keepalives -= 1
            return
        self.readings.append(consumer)
        self.contexts.append(wanted.context)
        try:
            yield consumer
        finally:
            self.readings.remove(consumer)
            for message in filter(None, consumer.held):
                message.returns += 1
            self.queue[:0] = filter(None, consumer.held)
            self._wake()


class Consumer:
    """Implements `Reading`."""

    def __init__(self, servers: FakeBrokers, wanted: TriggerReadOptions, *, is_of_topic: bool) -> None:
        self._servers, self._wanted = servers, wanted
        self._more = self._of_topic if is_of_topic else self._of_queue
        self._at = None if wanted.position is None else int(wanted.position)
        self.held: list[Message | None] = []
        self.news = asyncio.Event()
        self.is_broken = False
        self._arrived = [TriggerItem(False, None, None, None, False, None, each) for each in servers.warnings]
        self.held += [None] * len(self._arrived)
        servers.warnings = []

    def _fetch(self) -> None:
        self._arrived += self._more(self._wanted.context.prefetch - len(self.held))

    async def take(self) -> list[TriggerItem]:
        while not self.is_broken:
            self._fetch()
            reads, self._arrived = self._arrived, []
            if reads:
                return reads
            self.news.clear()
            await self.news.wait()
        raise HostFailed("the connection has broken", code="connection_failed")

    def _of_topic(self, room: int) -> list[TriggerItem]:
        values = self._servers.topic[self._wanted.partition]
        if self._at is None:
            if self._wanted.context.begin not in ("earliest", "latest"):
                raise HostFailed("no such beginning", code="invalid_data")
            self._at = 0 if self._wanted.context.begin == "earliest" else len(values)
            reads = [TriggerItem(False, None, str(self._at), None, False, None)]
        else:
            some = enumerate(values[self._at : self._at + room], self._at + 1)
            reads = [TriggerItem(True, value, str(at), None, True, len(values) - at) for at, value in some]
            self._at += len(reads)
        self.held += [None] * len(reads)
        return reads

    def _of_queue(self, room: int) -> list[TriggerItem]:
        some = self._servers.queue[:room]
        del self._servers.queue[:room]
        reads = [
            TriggerItem(True, each.value, None, each.id, each.was_delivered, None, each.problem)
            for each in some
        ]
        for each in some:
            each.was_delivered = True
        self.held += some
        return reads

    async def acknowledge(self, count: int) -> None:
        servers = self._servers
        await asyncio.sleep(0.002)
        if self.is_broken:
            raise AcknowledgementNotSent("the connection has broken")
        if servers.acks_to_lose:
            servers.acks_to_lose -= 1
            raise HostFailed("the connection has broken")
        assert count <= len(self.held)
        servers.acknowledged += filter(None, self.held[:count])
        del self.held[:count]
        if self._more == self._of_queue:  # A broker answers an acknowledgement with the next deliveries.
            self._fetch()
        if servers.answers_to_lose:
            servers.answers_to_lose -= 1
            raise HostFailed("the connection has broken")
