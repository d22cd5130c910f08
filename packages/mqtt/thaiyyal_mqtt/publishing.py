"""The step `mqtt.publish`."""

from __future__ import annotations

from typing import Any, Literal, TypedDict

from paho.mqtt.packettypes import PacketTypes

from thaiyyal import ConnectionFailed, StepContext, StepFailed, step_type
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.effects import before_write
from thaiyyal_kit.messages import Format, headers_of, unconfirmed, write_body
from thaiyyal_mqtt.connection import Mqtt, checked_text
from thaiyyal_mqtt.link import Broken, properties_of


class Published(TypedDict):
    """The result of publishing a message.

    Attributes:
        routed: False if the broker reported that the topic has no subscribers.
    """

    routed: bool


@step_type("mqtt.publish", effect="write")
async def publish(
    *,
    connection: Mqtt,
    topic: str,
    value: Any,
    headers: dict[str, Any] | None = None,
    format: Format = "auto",
    qos: Literal[0, 1] = 1,
    retain: bool = False,
    correlation_id: Any = None,
    reply_to: str | None = None,
    expires_s: int | None = None,
    ctx: StepContext,
) -> Published:
    """Publishes a message, and waits until the broker has acknowledged it.

    Args:
        connection: The connection to the broker.
        topic: The topic name, without wildcards.
        value: The message. With `retain`, an empty string deletes the retained message.
        headers: User properties, by name.
        format: `auto` sends strings and files unchanged, and other values as JSON.
        qos: The quality of service level. With 0, the broker does not acknowledge the message.
        retain: Store it as the topic's retained message, which later subscribers receive.
        correlation_id: The correlation ID of the request that this message responds to.
        reply_to: The topic for a response.
        expires_s: The broker drops the message if it is not read within this many seconds.
    """
    body, content_type = write_body(value, format)
    size = 9 + len(_topic(topic, "topic").encode()) + len(body)
    if expires_s is not None and not 1 <= expires_s < 1 << 32:
        raise invalid(f"expires_s is {expires_s}: give a number of seconds from 1")
    properties = None
    if connection.is_v5:
        properties = properties_of(
            PacketTypes.PUBLISH,
            UserProperty=[(_header(name), _header(each)) for name, each in headers_of(ctx, headers).items()],
            ContentType=checked_text(content_type, "the type of value"),
            CorrelationData=None if correlation_id is None else _correlation(correlation_id),
            ResponseTopic=_topic(reply_to, "reply_to") if reply_to else None,
            MessageExpiryInterval=expires_s,
        )
        size += len(properties.pack())
    elif headers or correlation_id or reply_to or expires_s:
        raise invalid("headers, correlation_id, reply_to and expires_s need a connection with protocol v5")
    with before_write():
        link = await connection.shared()
    _check_offers(link.offers, size=size, qos=qos, retain=retain)
    async with link.room:
        if link.ended.done():
            raise ConnectionFailed(f"the connection to {connection.host} has ended: {link.ended.result()}")
        try:
            reason = await link.answer(link.client.publish(topic, body, qos, retain, properties).mid)
        except Broken as error:
            raise unconfirmed(error) from None
    if str(reason) == "Not authorized":
        text = f"the broker does not allow this user to write to {topic}: check the user's permissions"
        raise StepFailed(text, code="permission_denied", retryable=False)
    if reason.is_failure:
        raise StepFailed(f"the broker refuses the message: {str(reason).lower()}", code="refused")
    return {"routed": str(reason) != "No matching subscribers"}


def _check_offers(offers: Any, *, size: int, qos: int, retain: bool) -> None:
    if size > (size_max := getattr(offers, "MaximumPacketSize", 1 << 28)):
        text = f"the message has {size:,} bytes, but the broker's limit is {size_max:,}: send less"
    elif qos > getattr(offers, "MaximumQoS", qos):
        text = "the broker supports only QoS 0: set qos to 0"
    elif retain and not getattr(offers, "RetainAvailable", True):
        text = "the broker does not support retained messages: omit retain"
    else:
        return
    raise StepFailed(text, code="refused", retryable=False)


def _topic(text: str, field: str) -> str:
    if not text or "+" in text or "#" in text:
        raise invalid(
            f"{field} is not a valid topic to publish to: use one such as shop/orders, without + and #"
        )
    return checked_text(text, field)


def _header(value: Any) -> str:
    return checked_text(write_body(value, field="headers")[0].decode(errors="surrogateescape"), "headers")


def _correlation(value: Any) -> bytes:
    written = write_body(value, field="correlation_id")[0]
    if len(written) > 65_535:
        raise invalid("correlation_id is too long: MQTT allows 65,535 bytes")
    return written
