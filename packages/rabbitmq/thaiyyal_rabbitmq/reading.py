"""The trigger `rabbitmq.messages`. It never reconnects, because the node must know when deliveries restart."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final, NoReturn

from aiormq.abc import DeliveredMessage
from aiormq.exceptions import ChannelPreconditionFailed

from thaiyyal import ConnectionFailed, Event, Progress, StepFailed, TriggerContext, trigger
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.brokers import Rounds, not_acknowledged
from thaiyyal_kit.messages import Format, identity, json_text_of, read_body
from thaiyyal_rabbitmq.connection import Broken, RabbitMQ, check_names
from thaiyyal_rabbitmq.decoding import UNREADABLE, plain
from thaiyyal_rabbitmq.idle_consumer import consume_nothing

_QUIET_S: Final = 1.0  # After this idle time, the backlog is counted again, until it is zero.
_OF_A_DELIVERY: Final = ("x-delivery-count", "x-acquired-count")
_RENEW_S: Final = 1.0
_DELIVERY_LIMIT: Final = 20  # The default of RabbitMQ 4.
_NEAR_DELIVERY_LIMIT: Final = (
    f"A message was returned to its queue {_DELIVERY_LIMIT} times. Unless the queue has a higher delivery-limit, "
    "RabbitMQ deletes or dead-letters it if it is returned again."
)


@trigger("rabbitmq.messages")
async def messages(
    *, connection: RabbitMQ, queue: str, format: Format = "auto", ctx: TriggerContext
) -> AsyncIterator[Event | Progress]:
    """Starts an execution for each message in a queue, oldest first, and then removes the message from the queue.

    Args:
        connection: The connection to the broker.
        queue: The name of an existing quorum or classic queue.
        format: How to decode `value`. `auto` tries JSON, then text, then bytes.
    """
    check_names(queue=queue)
    if not queue:
        raise invalid("queue is empty: give the name of one")
    if ctx.begin not in ("earliest", "latest"):
        raise invalid("a queue is read from its oldest message: leave begin out")
    consumer = _Consumer(connection, queue)
    if not ctx.prefetch:  # The node's reader is blocked.
        await consumer.keep_queue(f"thaiyyal keepalive {ctx.name}")
    if ctx.dry_run:
        async with consumer.connected(f"thaiyyal dry run {ctx.name}"):
            lent = await consumer.borrow(ctx.prefetch)
        for each in lent:
            yield _event(each, format)
        return
    try:
        async with consumer.connected(f"thaiyyal trigger {ctx.name}"):
            backlog = consumer.behind
            await consumer.begin(ctx.prefetch)
            yield Progress(behind=backlog)
            while True:
                delivery = await consumer.next(_QUIET_S if backlog else None)
                backlog = consumer.behind
                if delivery is None:
                    yield Progress(behind=backlog)
                    continue
                if (delivery.header.properties.headers or {}).get("x-delivery-count") == _DELIVERY_LIMIT:
                    yield Progress(warning=_NEAR_DELIVERY_LIMIT)
                yield _event(delivery, format, ack=partial(consumer.acknowledge, delivery), behind=backlog)
    except StepFailed as error:
        if error.code == "not_found" and (consumer.was_found or ctx.has_read):
            yield Progress(
                warning=f"The queue {queue} has disappeared. If it was deleted or has expired, so have its messages."
            )
        raise


class _Consumer:
    """Consumes a queue on one channel of the layer below aio-pika, because aio-pika raises on unreadable properties."""

    def __init__(self, connection: RabbitMQ, queue: str) -> None:
        self._connection, self._queue = connection, queue
        # The prefetch count limits the size of this queue.
        self._inbox: asyncio.Queue[DeliveredMessage | StepFailed] = asyncio.Queue()
        self._rounds = Rounds(self._settle)
        self._started_tag = self._settled_tag = self._ready = self._consumers = 0
        self.was_found = False

    @property
    def behind(self) -> int:
        return self._ready + self._inbox.qsize()

    @asynccontextmanager
    async def connected(self, name: str) -> AsyncIterator[None]:
        async with self._connection.own(name) as link:
            assert link.transport is not None
            self._open_channel = partial(link.transport.connection.channel, publisher_confirms=False)
            async with self._asking():
                self._channel: Any = await self._open_channel()
            await self._settle()
            self.was_found = True
            yield

    async def keep_queue(self, name: str) -> NoReturn:
        """Keep the queue in use without fetching a message, so that `x-expires` does not delete it."""
        async with self.connected(name):
            is_quorum_queue = await self._is_quorum_queue()
            while not is_quorum_queue:  # A passive declaration counts as use of a classic queue.
                await asyncio.sleep(_RENEW_S)
                await self._settle()
        await consume_nothing(self._connection, self._queue, name)

    async def borrow(self, count: int) -> list[DeliveredMessage]:
        """Fetch messages for a dry run.

        AMQP cannot peek, so they are taken, and requeued when the connection closes.
        """
        if self._consumers and self._ready:
            text = f"{self._queue} has consumers, and a dry run would reorder it: pause them first"
            raise StepFailed(text, code="queue_in_use", retryable=False)
        if self._ready and await self._is_quorum_queue():
            text = (
                f"{self._queue} is a quorum queue, which counts a dry run as a failed delivery and deletes messages "
                "at its delivery limit: use a classic queue with sample messages for the dry run"
            )
            raise StepFailed(text, code="refused", retryable=False)
        async with self._asking():
            lent = [await self._channel.basic_get(self._queue) for _ in range(min(count, self._ready))]
        return [each for each in lent if each.delivery_tag]

    async def _is_quorum_queue(self) -> bool:
        """Find out the queue type without taking a message, and with only the read permission.

        AMQP has no request for the type, but RabbitMQ names it when it rejects an argument that only streams accept.
        """
        async with self._asking():
            channel: Any = await self._open_channel()
            await channel.basic_qos(prefetch_count=1)
            try:
                await channel.basic_consume(
                    self._queue, lambda _: None, arguments={"x-stream-offset": "next"}
                )
            except ChannelPreconditionFailed as error:
                return "rabbit_quorum_queue" in str(error)
            await channel.close()
        return False

    async def begin(self, prefetch: int) -> None:
        gone = StepFailed(f"the queue {self._queue} was deleted, or its node is down", code="not_found")
        self._channel.on_consumer_cancel_callbacks.add(lambda _: self._inbox.put_nowait(gone))
        self._closing = self._channel.closing
        self._closing.add_done_callback(self._on_closed)
        async with self._asking():
            await self._channel.basic_qos(prefetch_count=prefetch)
            await self._channel.basic_consume(self._queue, self._on_delivery)

    async def next(self, wait_s: float | None) -> DeliveredMessage | None:
        try:
            async with asyncio.timeout(wait_s if self._inbox.empty() else None):
                found = await self._inbox.get()
        except TimeoutError:
            await self._rounds.next()
            return None
        if isinstance(found, StepFailed):
            raise found
        return found

    def acknowledge(self, delivery: DeliveredMessage) -> Awaitable[None]:
        """Acknowledge this delivery and all earlier ones."""
        if self._closing.done():
            raise not_acknowledged(self._ended("the broker has taken its messages back"))
        self._started_tag = delivery.delivery_tag or 0
        return self._rounds.next()

    async def _settle(self) -> None:
        async with self._asking():
            if self._started_tag > self._settled_tag:
                self._settled_tag = self._started_tag
                await self._channel.basic_ack(self._settled_tag, multiple=True)
            # The queue itself responds to this request, which confirms that it has received the acknowledgement.
            found = await self._channel.queue_declare(self._queue, passive=True)
        self._ready, self._consumers = found.message_count, found.consumer_count

    async def _on_delivery(self, delivery: DeliveredMessage) -> None:
        self._ready = max(self._ready - 1, 0)
        self._inbox.put_nowait(delivery)

    def _on_closed(self, closing: asyncio.Future[object]) -> None:
        while not self._inbox.empty():  # The broker has requeued these messages.
            self._inbox.get_nowait()
        self._inbox.put_nowait(self._ended("closed" if closing.cancelled() else closing.exception()))

    def _ended(self, why: object) -> ConnectionFailed:
        return ConnectionFailed(f"the connection to {self._connection.host} has ended: {why}")

    @asynccontextmanager
    async def _asking(self) -> AsyncIterator[None]:
        try:
            async with self._connection.asking():
                yield
        except Broken as error:
            raise self._ended(error) from None


def _event(delivery: DeliveredMessage, wanted: Format, **more: Any) -> Event:
    properties = delivery.header.properties
    body, headers = read_body(delivery.body, wanted), plain(properties.headers or {})
    if headers.pop(UNREADABLE, False):
        body["problem"] = "its headers cannot be read"
    about = {
        "topic": delivery.exchange,
        "key": delivery.routing_key,
        "headers": {name: each for name, each in headers.items() if name not in _OF_A_DELIVERY},
        "time": plain(properties.timestamp),
        "id": properties.message_id,
        "type": properties.message_type,
        "content_type": properties.content_type,
        "correlation_id": properties.correlation_id,
        "reply_to": properties.reply_to,
    }
    name = identity(properties.message_id, delivery.body, about)
    return Event(
        {**body, **about},
        id=name,
        redelivered=bool(delivery.redelivered),
        **json_text_of(delivery.body),
        **more,
    )
