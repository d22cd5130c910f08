"""The trigger `kafka.messages`. Nothing is committed to Kafka: a position is `NEXT_OFFSET@CLUSTER.TOPIC_ID`."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from typing import Any, Final

from confluent_kafka import KafkaError, admin

from thaiyyal import Event, Progress, StepFailed, TriggerContext, trigger
from thaiyyal_kafka.clients import Feed
from thaiyyal_kafka.connection import Kafka, refusal
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.messages import Format, read_body, text_or_bytes, warning

OffsetSpec: Any = admin.OffsetSpec  # type: ignore[attr-defined]

quiet_s_max: Final = 5.0  # After this idle time, the trigger checks that the topic still exists.

_POSITION: Final = re.compile(r"(\d{1,18})(?:@(\w+)\.(\w*))?")
_YEAR_9999_MS: Final = 253_370_764_800_000
_ELSEWHERE: Final = "choose a new position with `thaiyyal-node schedules seek`"


async def partitions(*, connection: Kafka, topic: str) -> list[str]:
    return [str(number) for number in range((await connection.topic(topic)).partitions)]


@trigger("kafka.messages", partitions=partitions)
async def messages(
    *,
    connection: Kafka,
    topic: str,
    format: Format = "auto",
    tombstones: bool = True,
    skip_lost: bool = False,
    partition: str,
    position: str | None,
    ctx: TriggerContext,
) -> AsyncIterator[Event | Progress]:
    """Starts an execution for each message in a topic. Transactional messages are read after their commit.

    Args:
        connection: The Kafka connection.
        topic: The topic name. All partitions are read, including ones that are added later.
        format: How to decode `value`. `auto` tries JSON, then text, then bytes.
        tombstones: Whether a message without a value starts an execution.
        skip_lost: Continue if Kafka has deleted unread messages. Otherwise, the partition waits for an operator.
    """
    feed = Feed(topic, int(partition))
    topic_id = (await connection.topic(topic)).id
    first, end = await asyncio.gather(
        connection.offset(*feed.key, OffsetSpec.earliest()), connection.offset(*feed.key, OffsetSpec.latest())
    )
    if position is None:
        offset = first if ctx.begin == "earliest" else await _beginning(connection, feed, ctx.begin)
    else:
        offset = _offset_of(position, cluster=connection.cluster, topic_id=topic_id)
    if not first <= offset <= end:
        loss = _describe_loss(feed, offset, first=first, end=end)
        if not skip_lost:
            raise StepFailed(f"{loss}: set skip_lost, or {_ELSEWHERE}", code="position_lost", retryable=False)
        yield warning(f"{loss}. The trigger continued at the nearest offset, because skip_lost is set.")
    offset, place = min(max(offset, first), end), f"@{connection.cluster}.{topic_id}"
    yield Progress(
        position=None if position == f"{offset}{place}" else f"{offset}{place}", behind=end - offset
    )
    told = offset
    async with connection.fetching(feed, topic_id, offset) as fetcher:
        while True:
            taken = await fetcher.take(feed, quiet_s_max)
            if (await connection.topic(topic)).id != topic_id:
                text = f"the topic {topic} was recreated, and will be read from the start"
                raise StepFailed(text, code="topic_changed")
            for each in taken:
                if (error := each.error()) is not None:
                    if error.code() != KafkaError._PARTITION_EOF:
                        text = f"partition {partition} of {topic} cannot be read at {offset}: {error.str()}"
                        raise refusal(error, topic) or StepFailed(text, code="read_failed")
                    offset = max(offset, each.offset())  # Skip transaction markers.
                elif each.offset() >= offset:
                    offset = each.offset() + 1
                    if tombstones or each.value() is not None:
                        told, behind = offset, max(feed.end - offset, 0)
                        yield Event(_shaped(each, format), position=f"{offset}{place}", behind=behind)
            if told != offset:
                told = offset
                yield Progress(position=f"{offset}{place}", behind=max(feed.end - offset, 0))


async def _beginning(connection: Kafka, feed: Feed, begin: str) -> int:
    latest = await connection.offset(*feed.key, OffsetSpec.latest(), committed=True)
    if begin == "latest":
        return latest
    try:
        moment = datetime.fromisoformat(begin)
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        raise invalid(f"begin is {begin!r}: give earliest, latest, or a time such as 2026-03-01T08:00:00Z")
    which = OffsetSpec.for_timestamp(max(round(moment.timestamp() * 1000), 0))
    found = await connection.offset(*feed.key, which, committed=True)
    return latest if found < 0 else found


def _offset_of(position: str, *, cluster: str, topic_id: str) -> int:
    parts = _POSITION.fullmatch(position)
    if parts is None:
        raise invalid(f"the position is {position!r}: give the offset of the next message, such as 1200")
    if parts[2] not in (None, cluster):
        text = (
            f"the connection now leads to another Kafka cluster, whose offsets are not the same: {_ELSEWHERE}"
        )
        raise StepFailed(text, code="position_lost", retryable=False)
    return 0 if parts[3] and topic_id and parts[3] != topic_id else int(parts[1])


def _describe_loss(feed: Feed, offset: int, *, first: int, end: int) -> str:
    where = f"partition {feed.key[1]} of {feed.key[0]}"
    if offset < first:
        return f"Kafka has deleted the offsets {offset} to {first - 1} of {where} before they were read"
    return f"{where} ends at offset {end}, before the position {offset}"


def _shaped(message: Any, wanted: Format) -> dict[str, Any]:
    body, key, time_ms = read_body(message.value(), wanted), message.key(), message.timestamp()[1]
    try:
        headers = {name: raw if raw is None else text_or_bytes(raw) for name, raw in message.headers() or ()}
    except (UnicodeDecodeError, SystemError):
        headers, body["problem"] = {}, "the name of a header is not UTF-8"
    return {
        **body,
        "topic": message.topic(),
        "key": key if key is None else text_or_bytes(key),
        "headers": headers,
        "time": datetime.fromtimestamp(time_ms / 1000, UTC).isoformat()
        if 0 <= time_ms < _YEAR_9999_MS
        else None,
        "partition": message.partition(),
        "offset": message.offset(),
    }
