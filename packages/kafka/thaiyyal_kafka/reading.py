"""The trigger `kafka.messages`. Nothing is committed to Kafka.

A position is `NEXT_OFFSET@CLUSTER.TOPIC_ID.LEADER_EPOCH`. The epoch reveals a log that was truncated and has grown past
the offset again (KIP-320). A position without an epoch gets the current one.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from datetime import UTC, datetime
from typing import Any, Final

from confluent_kafka import KafkaError, admin

from thaiyyal import Event, Progress, StepFailed, TriggerContext, trigger
from thaiyyal_kafka.clients import Feed, Fetcher
from thaiyyal_kafka.connection import Kafka, Offset, refusal
from thaiyyal_kit.bounds import invalid
from thaiyyal_kit.messages import Format, json_text_of, read_body, text_or_bytes

OffsetSpec: Any = admin.OffsetSpec  # type: ignore[attr-defined]

quiet_s_max: Final = 5.0  # After this idle time, the trigger checks that the topic still exists.

_POSITION: Final = re.compile(r"(\d{1,18})(?:@(\w+)\.(\w*)(?:\.(\d{1,9}))?)?")
# The library reports the offset of a truncation only in its message.
_TRUNCATION: Final = re.compile(r"log truncation detected.*broker end offset is (\d+)")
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
    place = f"@{connection.cluster}.{topic_id}"
    (first, _), (end, current_epoch) = await asyncio.gather(
        connection.offset(*feed.key, OffsetSpec.earliest()), connection.offset(*feed.key, OffsetSpec.latest())
    )
    if position is None:
        start = Offset(first if ctx.begin == "earliest" else await _beginning(connection, feed, ctx.begin))
    else:
        start = _offset_of(position, cluster=connection.cluster, topic_id=topic_id)
    # With an epoch, the consumer finds out where a shorter log was cut, which may be before its present end.
    if start.offset < first or (start.offset > end and start.epoch < 0):
        yield _lost(_describe_loss(feed, start.offset, first=first, end=end), skip_lost=skip_lost)
        start = Offset(min(max(start.offset, first), end))
    while True:
        if start.epoch < 0:
            start = Offset(start.offset, current_epoch)
        position, before = _position_of(start, place), position
        yield Progress(position=None if position == before else position, behind=max(end - start.offset, 0))
        try:
            async with (
                connection.fetching(feed, topic_id, start) as fetcher,
                aclosing(_read(connection, fetcher, feed, topic_id, start)) as fetched,
            ):
                async for message, after in fetched:
                    position, behind = _position_of(after, place), max(feed.end - after.offset, 0)
                    if message is not None and (tombstones or message.value() is not None):
                        yield Event(
                            _shaped(message, format),
                            position=position,
                            behind=behind,
                            **json_text_of(message.value()),
                        )
                    else:
                        yield Progress(position=position, behind=behind)
        except _Truncated as cut:
            end, current_epoch = await connection.offset(*feed.key, OffsetSpec.latest())
            start = Offset(min(cut.offset, end))
            text = (
                f"partition {partition} of {topic} was truncated at offset {start.offset}, "
                "so the offsets from there on now belong to other messages"
            )
            yield _lost(text, skip_lost=skip_lost)


class _Truncated(Exception):
    """The log was cut at `offset`, which is before the position."""

    def __init__(self, offset: int) -> None:
        self.offset = offset


async def _read(
    connection: Kafka, fetcher: Fetcher, feed: Feed, topic_id: str, start: Offset
) -> AsyncGenerator[tuple[Any, Offset]]:
    """Yield each message with the offset after it. The message is None if only the offset has moved."""
    (topic, partition), offset = feed.key, start.offset
    while True:
        taken = await fetcher.take(feed, quiet_s_max)
        if (await connection.topic(topic)).id != topic_id:
            text = f"the topic {topic} was recreated, and will be read from the start"
            raise StepFailed(text, code="topic_changed")
        for each in taken:
            if (error := each.error()) is None:
                if each.offset() >= offset:
                    offset, epoch = each.offset() + 1, each.leader_epoch()
                    yield each, Offset(offset, -1 if epoch is None else epoch)
            elif cut := _TRUNCATION.search(error.str()):
                raise _Truncated(int(cut[1]))
            elif error.code() != KafkaError._PARTITION_EOF:
                text = f"partition {partition} of {topic} cannot be read at {offset}: {error.str()}"
                raise refusal(error, topic) or StepFailed(text, code="read_failed")
            elif each is taken[-1] and each.offset() > offset:
                # Skip transaction markers. A later leader than that of the last message may have written them.
                offset = each.offset()
                yield None, Offset(offset, (await connection.offset(*feed.key, OffsetSpec.latest())).epoch)


def _lost(loss: str, *, skip_lost: bool) -> Progress:
    """Return the warning for a lost position. Raises StepFailed unless the trigger may continue."""
    if not skip_lost:
        raise StepFailed(f"{loss}: set skip_lost, or {_ELSEWHERE}", code="position_lost", retryable=False)
    return Progress(warning=f"{loss}. The trigger continued at the nearest offset, because skip_lost is set.")


def _position_of(at: Offset, place: str) -> str:
    return f"{at.offset}{place}" + (f".{at.epoch}" if at.epoch >= 0 else "")


async def _beginning(connection: Kafka, feed: Feed, begin: str) -> int:
    latest, _ = await connection.offset(*feed.key, OffsetSpec.latest(), committed=True)
    if begin == "latest":
        return latest
    try:
        moment = datetime.fromisoformat(begin)
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        raise invalid(f"begin is {begin!r}: give earliest, latest, or a time such as 2026-03-01T08:00:00Z")
    which = OffsetSpec.for_timestamp(max(round(moment.timestamp() * 1000), 0))
    found, _ = await connection.offset(*feed.key, which, committed=True)
    return latest if found < 0 else found


def _offset_of(position: str, *, cluster: str, topic_id: str) -> Offset:
    parts = _POSITION.fullmatch(position)
    if parts is None:
        raise invalid(f"the position is {position!r}: give the offset of the next message, such as 1200")
    if parts[2] not in (None, cluster):
        text = (
            f"the connection now leads to another Kafka cluster, whose offsets are not the same: {_ELSEWHERE}"
        )
        raise StepFailed(text, code="position_lost", retryable=False)
    is_recreated = parts[3] and topic_id and parts[3] != topic_id
    return Offset(0) if is_recreated else Offset(int(parts[1]), int(parts[4] or -1))


def _describe_loss(feed: Feed, offset: int, *, first: int, end: int) -> str:
    where = f"partition {feed.key[1]} of {feed.key[0]}"
    if offset < first:
        return f"Kafka has deleted the offsets {offset} to {first - 1} of {where} before they were read"
    return f"{where} ends at offset {end}, before the position {offset}"


def _shaped(message: Any, wanted: Format) -> dict[str, Any]:
    body, key, time_ms = read_body(message.value(), wanted), message.key(), message.timestamp()[1]
    try:
        headers = {name: raw if raw is None else text_or_bytes(raw) for name, raw in message.headers() or ()}
    except UnicodeDecodeError, SystemError:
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
