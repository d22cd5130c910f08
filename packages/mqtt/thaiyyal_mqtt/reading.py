"""The trigger `mqtt.messages`.

It subscribes with QoS 1, because with QoS 2 paho acknowledges a message before it passes it to the trigger.
"""

from __future__ import annotations

import asyncio
import re
from collections import deque
from collections.abc import AsyncIterator, Awaitable
from functools import partial
from typing import Any, Final

from paho.mqtt.client import MQTTMessage
from paho.mqtt.subscribeoptions import SubscribeOptions

from thaiyyal import ConnectionFailed, Event, Progress, StepFailed, TriggerContext, trigger
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.brokers import Rounds, not_acknowledged
from thaiyyal_kit.messages import KEY_HEADER, Format, identity, json_text_of, read_body, text_or_bytes
from thaiyyal_mqtt.connection import Mqtt, checked_text
from thaiyyal_mqtt.link import Broken, Link
from thaiyyal_mqtt.overflow import OverflowDetector

# Above this buffer size, QoS 0 messages are dropped, and the broker has to redeliver the others.
waiting_bytes_max: Final = 64 << 20
# The unacknowledged messages that an MQTT 5 broker may send. A burst of this size does not fill the broker's queue.
receive_max: Final = 8192

_OVERHEAD_BYTES: Final = 4096  # The memory that paho's objects use for each message.
_UNUSED_TOPIC: Final = "thaiyyal/never-subscribed"
_FILTER: Final = re.compile(r"(?:(?:\+|[^+#/]*)/)*(?:[+#]|[^+#/]*)")
_SHARED: Final = re.compile(r"^\$(?:share/[^/]+|queue)/")

_SESSION_LOST: Final = (
    "The broker no longer had this trigger's session, so messages that were waiting in it, or were published before "
    "the trigger reconnected, are lost. Check session_s and the broker's settings for session expiry and persistence."
)
_QOS_0_GRANTED: Final = (
    "The broker granted only QoS 0, so messages are lost whenever the trigger is paused or reconnects. "
    "Allow QoS 1 on the broker (Mosquitto: max_qos)."
)
_QOS_0_MISSED: Final = (
    "The topic has QoS 0 messages, which the broker did not store while the trigger was disconnected. "
    "Publish with QoS 1."
)
_OVERFLOW: Final = (
    "So many messages waited in the broker that it may have dropped further ones. "
    "Raise the broker's limit (Mosquitto: max_queued_messages), and set broker_queue_max to the same number."
)
_QOS_0_DROPPED: Final = (
    "QoS 0 messages were dropped, because they arrived faster than executions could start. "
    "Publish with QoS 1, or raise concurrency.max."
)


@trigger("mqtt.messages")
async def messages(
    *,
    connection: Mqtt,
    topic: str,
    format: Format = "auto",
    retained: bool = False,
    session_s: int = 604_800,
    broker_queue_max: int = 1000,
    ctx: TriggerContext,
) -> AsyncIterator[Event | Progress]:
    """Starts an execution for each message after the first subscription. The broker stores them during outages.

    Args:
        connection: The connection to the broker.
        topic: A topic filter. `+` matches one level, and `#` matches all remaining levels.
        format: How to decode `value`. `auto` tries JSON, then text, then bytes.
        retained: Also deliver the existing retained messages, once.
        session_s: How many seconds the broker stores messages while no node is reading. Defaults to a week.
        broker_queue_max: How many messages the broker queues for a client, or 0 for no limit. A backlog of about
            this size is reported as a possible loss.
    """
    if not topic or not _FILTER.fullmatch(checked_text(topic, "topic")):
        raise invalid(
            "topic must be a filter such as shop/+/orders or shop/#: a wildcard fills a level, and # comes last"
        )
    if not 1 <= session_s < 1 << 32:
        raise invalid(f"session_s is {session_s}: give a number of seconds from 1")
    if broker_queue_max < 0:
        raise invalid(f"broker_queue_max is {broker_queue_max}: give a number of messages, or 0 for no limit")
    if ctx.begin not in ("earliest", "latest"):
        raise invalid("MQTT has no history to start from: omit begin")
    if ctx.dry_run:  # Use a separate client that takes no messages from a shared subscription.
        link, topic = connection.link(), _SHARED.sub("", topic)
    else:  # A session's subscriptions cannot be listed, so each filter gets its own session.
        link = connection.link(f"{ctx.name} {topic}", session_s)
    subscription = _Subscription(
        connection, link, broker_queue_max, retained=retained or ctx.begin == "earliest"
    )
    await connection.connect(link, ctx.prefetch if ctx.dry_run else receive_max)
    try:
        was_away = ctx.has_read
        if was_away and not link.had_session:
            granted_s = getattr(link.offers, "SessionExpiryInterval", session_s)
            limit = f" The broker retains sessions for only {granted_s} s." if granted_s < session_s else ""
            yield Progress(warning=_SESSION_LOST + limit)
        granted_qos = await subscription.begin(topic)
        yield Progress() if granted_qos else Progress(warning=_QOS_0_GRANTED)
        while True:
            message = await subscription.next()
            if isinstance(message, str):
                yield Progress(warning=message)
                continue
            if was_away and granted_qos and not message.qos and not message.retain:
                was_away = False
                yield Progress(warning=_QOS_0_MISSED)
            yield _event(
                message, format, ack=partial(subscription.acknowledge, message) if message.qos else None
            )
    finally:
        link.close()


class _Subscription:
    def __init__(self, connection: Mqtt, link: Link, queue_max: int, *, retained: bool) -> None:
        self._connection, self._link, self._wants_retained = connection, link, retained
        self._inbox: deque[MQTTMessage] = deque()
        self._size = self._unacknowledged = 0
        self._is_overrun = False
        self.warnings: set[str] = set()
        self._overflow = OverflowDetector(queue_max)
        self._unsent_acks: list[MQTTMessage] = []
        self._has_news = asyncio.Event()
        self._rounds = Rounds(self._send_acks)
        link.client.on_subscribe = link.client.on_unsubscribe = partial(
            self._on_response, link.client.on_subscribe
        )
        link.client.on_message = self._on_message
        link.ended.add_done_callback(lambda _: self._has_news.set())

    async def begin(self, topic: str) -> int:
        """Subscribe, and return the QoS that the broker has granted."""
        when = (
            SubscribeOptions.RETAIN_SEND_IF_NEW_SUB
            if self._wants_retained
            else SubscribeOptions.RETAIN_DO_NOT_SEND
        )
        options = SubscribeOptions(qos=1, retainHandling=when)
        how: dict[str, Any] = {"options": options} if self._connection.is_v5 else {"qos": 1}
        (reason,) = await self._answer(self._link.client.subscribe(topic, **how)[1])
        if reason.is_failure:
            text = f"the broker refuses to send {topic} ({str(reason).lower()}): check the user's permissions"
            raise StepFailed(text, code="permission_denied", retryable=False)
        return int(reason.value)

    async def next(self) -> MQTTMessage | str:
        """Return the next warning or message."""
        while not self._inbox and not self.warnings:
            # Disconnecting before the acknowledgements would get the same messages again, possibly forever.
            if self._is_overrun and not self._unacknowledged:
                raise self._ended(
                    "the broker sent more messages than the prefetch limit, and will send them again"
                )
            if self._link.ended.done():
                raise self._ended(self._link.ended.result())
            self._has_news.clear()
            await self._has_news.wait()
        if self.warnings:
            return self.warnings.pop()
        message = self._inbox.popleft()
        self._size -= _OVERHEAD_BYTES + len(message.payload)
        if message.qos and self._link.ended.done():  # Another reader may have received it by now.
            raise self._ended(self._link.ended.result())
        self._unacknowledged += bool(message.qos)
        return message

    def acknowledge(self, message: MQTTMessage) -> Awaitable[None]:
        if self._link.ended.done():
            raise not_acknowledged(self._ended(self._link.ended.result()))
        self._unsent_acks.append(message)
        return self._rounds.next()

    async def _send_acks(self) -> None:
        """Send the acknowledgements between two requests that have no effect. See overflow.py."""
        client, acks, self._unsent_acks = self._link.client, self._unsent_acks, []
        client.unsubscribe(_UNUSED_TOPIC)
        for each in acks:
            client.ack(each.mid, each.qos)
        await self._answer(client.unsubscribe(_UNUSED_TOPIC)[1])
        self._unacknowledged -= len(acks)
        self._has_news.set()

    def _on_response(self, forward: Any, *arguments: object) -> None:
        self._overflow.on_response()
        self._link.request_more_data()
        forward(*arguments)

    def _warn(self, text: str) -> None:
        self.warnings.add(text)
        self._has_news.set()

    def _on_message(self, _client: object, _: object, message: MQTTMessage) -> None:
        is_full = self._size >= waiting_bytes_max
        self._link.messages += 1
        if message.qos and self._overflow.on_message():
            self._warn(_OVERFLOW)
        if message.retain and not self._takes_retained(message):
            self._link.client.ack(message.mid, message.qos)
        elif message.qos and (is_full or self._is_overrun):
            self._is_overrun = True
        elif is_full:
            self._warn(_QOS_0_DROPPED)
        else:
            self._inbox.append(message)
            self._size += _OVERHEAD_BYTES + len(message.payload)
            self._has_news.set()

    def _takes_retained(self, message: MQTTMessage) -> bool:
        """Return whether to deliver a retained message. MQTT 3.1.1 always resends them on every subscription."""
        return self._wants_retained and (self._connection.is_v5 or message.dup or not self._link.had_session)

    async def _answer(self, packet_id: int | None) -> Any:
        try:
            return await self._link.answer(packet_id)
        except Broken as error:
            raise self._ended(error) from None

    def _ended(self, why: object) -> ConnectionFailed:
        return ConnectionFailed(f"the connection to {self._connection.host} has ended: {why}")


def _event(message: MQTTMessage, wanted: Format, **more: Any) -> Event:
    body, headers = bytes(message.payload), dict(getattr(message.properties, "UserProperty", ()))
    correlation = getattr(message.properties, "CorrelationData", None)
    about = {
        "topic": message.topic,
        "key": None,
        "headers": headers,
        "time": None,
        "retained": bool(message.retain),
        "content_type": getattr(message.properties, "ContentType", None),
        "correlation_id": None if correlation is None else text_or_bytes(bytes(correlation)),
        "reply_to": getattr(message.properties, "ResponseTopic", None),
    }
    name = identity(headers.get(KEY_HEADER), body, message.topic)
    # A broker that crashed forgets what it sent since its last save, so a message with an id is always deduplicated.
    return Event(
        {**read_body(body, wanted), **about},
        id=name,
        redelivered=bool(message.dup or name),
        **json_text_of(body),
        **more,
    )
