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
from thaiyyal_kit.brokers import Rounds
from thaiyyal_kit.messages import KEY_HEADER, Format, identity, read_body, text_or_bytes, warning
from thaiyyal_mqtt.connection import Mqtt, checked_text
from thaiyyal_mqtt.link import Broken, Link

# Above this buffer size, QoS 0 messages are dropped, and the broker has to redeliver the others.
waiting_bytes_max: Final = 64 << 20

_OVERHEAD_BYTES: Final = 4096  # The memory that paho's objects use for each message.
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
    ctx: TriggerContext,
) -> AsyncIterator[Event | Progress]:
    """Starts an execution for each message after the first subscription. The broker stores them during outages.

    Args:
        connection: The connection to the broker.
        topic: A topic filter. `+` matches one level, and `#` matches all remaining levels.
        format: How to decode `value`. `auto` tries JSON, then text, then bytes.
        retained: Also deliver the existing retained messages, once.
        session_s: How many seconds the broker stores messages while no node is reading. Defaults to a week.
    """
    if not topic or not _FILTER.fullmatch(checked_text(topic, "topic")):
        raise invalid(
            "topic must be a filter such as shop/+/orders or shop/#: a wildcard fills a level, and # comes last"
        )
    if not 1 <= session_s < 1 << 32:
        raise invalid(f"session_s is {session_s}: give a number of seconds from 1")
    if ctx.begin not in ("earliest", "latest"):
        raise invalid("MQTT has no history to start from: omit begin")
    if ctx.dry_run:  # Use a separate client that takes no messages from a shared subscription.
        link, topic = connection.link(), _SHARED.sub("", topic)
    else:  # A session's subscriptions cannot be listed, so each filter gets its own session.
        link = connection.link(f"{ctx.name} {topic}", session_s)
    subscription = _Subscription(connection, link, retained=retained or ctx.begin == "earliest")
    await connection.connect(link, ctx.prefetch)
    try:
        if getattr(ctx, "has_read", False) and not link.had_session:  # A 0.22.0 node does not set has_read.
            yield warning(_SESSION_LOST)
        granted_qos = await subscription.begin(topic)
        yield Progress() if granted_qos else warning(_QOS_0_GRANTED)
        granted_s = getattr(link.offers, "SessionExpiryInterval", session_s)
        if granted_s < session_s and not ctx.dry_run:
            yield warning(
                f"The broker retains this trigger's session for only {granted_s} s, although session_s is "
                f"{session_s}, so a longer pause or outage loses messages. "
                "Raise the broker's limit, or lower session_s."
            )
        while True:
            message = await subscription.next()
            yield _event(
                message, format, ack=partial(subscription.acknowledge, message) if message.qos else None
            )
            if subscription.has_dropped:
                subscription.has_dropped = False
                yield warning(_QOS_0_DROPPED)
    finally:
        link.close()


class _Subscription:
    def __init__(self, connection: Mqtt, link: Link, *, retained: bool) -> None:
        self._connection, self._link, self._wants_retained = connection, link, retained
        self._inbox: deque[MQTTMessage] = deque()
        self._size = 0
        self._is_overrun = self.has_dropped = False
        self._has_news = asyncio.Event()
        self._rounds = Rounds(lambda: self._answer(link.client.unsubscribe("thaiyyal/never-subscribed")[1]))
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

    async def next(self) -> MQTTMessage:
        while not self._inbox:
            if self._is_overrun:
                raise self._ended(
                    "the broker sent more messages than the prefetch limit, and will send them again"
                )
            if self._link.ended.done():
                raise self._ended(self._link.ended.result())
            self._has_news.clear()
            await self._has_news.wait()
        message = self._inbox.popleft()
        self._size -= _OVERHEAD_BYTES + len(message.payload)
        if message.qos and self._link.ended.done():  # Another reader may have received it by now.
            raise self._ended(self._link.ended.result())
        return message

    def acknowledge(self, message: MQTTMessage) -> Awaitable[None]:
        self._link.client.ack(message.mid, message.qos)
        return self._rounds.next()

    def _on_message(self, _client: object, _: object, message: MQTTMessage) -> None:
        is_full = self._size >= waiting_bytes_max
        if message.retain and not self._takes_retained(message):
            self._link.client.ack(message.mid, message.qos)
        elif message.qos and (is_full or self._is_overrun):
            self._is_overrun = True
        elif is_full:
            self.has_dropped = True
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
    return Event({**read_body(body, wanted), **about}, id=name, redelivered=bool(message.dup or name), **more)
