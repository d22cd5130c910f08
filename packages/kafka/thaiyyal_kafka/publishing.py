"""The step `kafka.publish`."""

from __future__ import annotations

from typing import Any, Final, TypedDict

from confluent_kafka import KafkaError, KafkaException

from thaiyyal import ConnectionFailed, StepContext, StepFailed, step_type
from thaiyyal_kafka.connection import Kafka, refusal
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.effects import before_write, no_effect
from thaiyyal_kit.messages import Format, headers_of, unconfirmed, write_body

_ADVICE: Final = {
    KafkaError.MSG_SIZE_TOO_LARGE: "send less, or raise max.message.bytes of the topic",
    KafkaError.RECORD_LIST_TOO_LARGE: "send less, or raise segment.bytes of the topic",
    KafkaError.INVALID_RECORD: "a compacted topic needs a key",
}


class Published(TypedDict):
    """Where the message is.

    Attributes:
        topic: The topic of the message.
        partition: The partition that stores the message.
        offset: The offset of the message in that partition.
    """

    topic: str
    partition: int
    offset: int | None


@step_type("kafka.publish", effect="write")
async def publish(
    *,
    connection: Kafka,
    topic: str,
    value: Any,
    key: Any = None,
    headers: dict[str, Any] | None = None,
    format: Format = "auto",
    partition: int | None = None,
    ctx: StepContext,
) -> Published:
    """Publishes a message to a topic, and waits until all in-sync replicas have it.

    Args:
        connection: The Kafka connection.
        topic: The name of an existing topic.
        value: The message; null is a tombstone, which deletes its key from a compacted topic.
        key: The message key. Messages with the same key go to the same partition, which preserves their order.
        headers: Additional message headers, by name.
        format: `auto` sends strings and files unchanged, and other values as JSON.
        partition: The partition to use instead of the one that the key selects.
    """
    parts: dict[str, Any] = {
        "value": None if value is None and format != "json" else write_body(value, format)[0],
        "key": _written(key, "key"),
        "headers": [(name, _written(each, "headers")) for name, each in headers_of(ctx, headers).items()],
    }
    try:
        with before_write():
            count = (await connection.topic(topic)).partitions
    except StepFailed as error:
        raise _not_sent(error) if error.code in ("not_found", "permission_denied") else error from None
    if partition is not None:
        if not 0 <= partition < count:
            raise invalid(f"{topic} has no partition {partition}: give one from 0 to {count - 1}")
        parts["partition"] = partition
    try:
        failure, message = await connection.sender().send(topic, **parts)
    except BufferError:
        raise no_effect(ConnectionFailed("too many messages wait for Kafka: try again later")) from None
    except KafkaException as raised:
        if refused := _refused(raised.args[0]):
            raise _not_sent(refused) from None
        raise no_effect(
            ConnectionFailed(f"Kafka does not accept the message: {raised.args[0].str()}")
        ) from None
    if failure is not None and _refused(failure):
        # The broker refuses a whole batch, so the cause may be the message of another step, or the batch's size.
        try:
            failure, message = await connection.sender(batches=False).send(topic, **parts)
        except (BufferError, KafkaException) as raised:
            raise unconfirmed(str(raised)) from None
    if failure is not None:
        # The library retries internally and reports only the last error, so an earlier send may have been stored.
        raise refusal(failure, topic) or _refused(failure) or unconfirmed(failure.str())
    return {"topic": topic, "partition": message.partition(), "offset": message.offset()}


def _written(value: Any, field: str) -> bytes | None:
    return None if value is None else write_body(value, field=field)[0]


def _not_sent(error: StepFailed) -> StepFailed:
    """Mark a refusal as definite. The node treats a refusal without this sentence as an in-doubt write."""
    return no_effect(
        StepFailed(f"{error.message}. The message was not sent.", code=error.code, retryable=error.retryable)
    )


def _refused(error: KafkaError) -> StepFailed | None:
    if error.code() not in _ADVICE:
        return None
    text = f"Kafka refuses the message ({error.str()}): {_ADVICE[error.code()]}"
    return StepFailed(text, code="refused", retryable=False)
