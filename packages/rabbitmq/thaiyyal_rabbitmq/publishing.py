"""The step `rabbitmq.publish`."""

from __future__ import annotations

import hashlib
from typing import Any, Final, TypedDict

import aio_pika
from aiormq import exceptions
from pamqp import encode

from thaiyyal import StepContext, StepFailed, step_type
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.effects import no_effect
from thaiyyal_kit.messages import Format, headers_of, unconfirmed, write_body
from thaiyyal_rabbitmq.connection import Broken, RabbitMQ, check_names

headers_bytes_max: Final = (
    64 << 10
)  # Headers are sent in one frame. An oversized frame would close the connection that steps share.


class Published(TypedDict):
    """The result of publishing a message.

    Attributes:
        id: The `message_id` of the message.
        routed: Whether the message was routed to a queue.
    """

    id: str
    routed: bool


@step_type("rabbitmq.publish", effect="write")
async def publish(
    *,
    connection: RabbitMQ,
    key: str = "",
    value: Any,
    exchange: str = "",
    headers: dict[str, Any] | None = None,
    format: Format = "auto",
    mandatory: bool = True,
    correlation_id: str | None = None,
    reply_to: str | None = None,
    priority: int | None = None,
    expires_s: int | None = None,
    ctx: StepContext,
) -> Published:
    """Publishes a persistent message, and waits until the broker has confirmed it.

    Args:
        connection: The connection to the broker.
        key: The routing key. Without an exchange, it is the name of a queue.
        value: The message.
        exchange: The name of an existing exchange.
        headers: Additional message headers, by name.
        format: `auto` sends strings and files unchanged, and other values as JSON.
        mandatory: Fail if the message is not routed to any queue.
        correlation_id: The correlation ID of the request that this message responds to.
        reply_to: The queue for a response.
        priority: The priority from 0 to 255, for priority queues.
        expires_s: The broker drops the message if it is not read within this many seconds.
    """
    body, content_type = write_body(value, format)
    check_names(key=key, exchange=exchange, correlation_id=correlation_id, reply_to=reply_to)
    if not key and not exchange:
        raise invalid("the message has no destination: set key to a queue name, or set exchange")
    if not 0 <= (priority or 0) <= 255:
        raise invalid(f"priority is {priority}: give a number from 0 to 255")
    if (expires_s or 0) < 0:
        raise invalid(f"expires_s is {expires_s}: give 0 or more seconds, or leave it out")
    name = ctx.idempotency_key
    name = name if len(name.encode()) <= 255 else hashlib.sha256(name.encode()).hexdigest()
    message = aio_pika.Message(
        body,
        headers=_checked(headers_of(ctx, headers)),
        content_type=content_type,
        delivery_mode=aio_pika.DeliveryMode.PERSISTENT,
        message_id=name,
        correlation_id=correlation_id,
        reply_to=reply_to,
        priority=priority,
        expiration=expires_s,
    )
    try:
        async with connection.channel() as channel, connection.asking():
            is_routed = await _send(await channel.get_exchange(exchange, ensure=False), message, key)
    except Broken as error:
        raise unconfirmed(error) from None
    if mandatory and not is_routed:
        what = (
            f"no queue is bound to {exchange} for the key {key!r}" if exchange else f"there is no queue {key}"
        )
        raise StepFailed(f"{what}: create one, or set mandatory to false", code="not_found")
    return {"id": name, "routed": is_routed}


async def _send(exchange: aio_pika.abc.AbstractExchange, message: aio_pika.Message, key: str) -> bool:
    try:
        await exchange.publish(message, key, mandatory=True)
    except exceptions.PublishError:
        return False
    except exceptions.DeliveryError:
        text = "a queue has refused the message, as a full one does: try again when it has been read"
        raise StepFailed(text, code="refused") from None
    except exceptions.ChannelPreconditionFailed as error:
        text = f"RabbitMQ refuses the message: {error.args[-1]}"
        raise no_effect(StepFailed(text, code="refused", retryable=False)) from None
    except ValueError as error:
        raise invalid(f"the message cannot be sent: {error}") from None
    return True


def _checked(headers: dict[str, Any]) -> dict[str, Any]:
    if any(len(name.encode(errors="replace")) > 128 for name in headers):
        raise invalid("the name of a header is too long: AMQP allows 128 bytes")
    try:
        size = len(encode.field_table(headers))
    except (TypeError, ValueError, OverflowError) as error:
        raise invalid(f"headers cannot be sent ({error}): convert that header to a string") from None
    if size > headers_bytes_max:
        raise invalid(f"headers have more than {headers_bytes_max >> 10} KiB: put what is large into value")
    return headers
