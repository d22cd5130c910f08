"""The trigger for a stream. Its position is the id of an entry, so it needs no consumer group."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from datetime import datetime
from typing import Final

from thaiyyal import Event, Progress, StepFailed, TriggerContext, trigger
from thaiyyal_kit.bounds import invalid, too_large
from thaiyyal_redis.connection import Redis
from thaiyyal_redis.session import Session
from thaiyyal_redis.trimming import TrimDetector
from thaiyyal_redis.values import pairs

entries_max: Final = 256  # Per read. Fewer are requested after an oversized response.
block_s: Final = 5


@trigger("redis.stream")
async def stream(
    *, connection: Redis, key: str, position: str | None, ctx: TriggerContext
) -> AsyncIterator[Event | Progress]:
    """Starts an execution for each new entry of a stream, which it receives as `{id, fields}`.

    Args:
        key: The key of the stream. The stream does not have to exist yet.
    """
    session, count = await connection.connect(), entries_max
    trimming = TrimDetector(key, is_new=position is None)
    try:
        if position is None:
            position = await _beginning(session, key, ctx.begin)
            yield Progress(position=position)
        while True:
            if session.is_alive() and (loss := await trimming.check(session, position)):
                yield Progress(warning=loss)
            if not session.is_alive():
                await session.close()
                session = await connection.connect()
            words = ("XREAD", "COUNT", count, "BLOCK", 1000 * block_s, "STREAMS", key, position)
            try:
                answer = await session.ask(*words, blocks_s=block_s)
            except StepFailed as error:
                if error.code != "result_too_large":
                    raise
                if count == 1:
                    raise too_large(f"the entry after {position}", "delete it, or start after it") from error
                await session.close()
                count = 1
                continue
            entries = answer[0][1] if answer else []
            trimming.count(len(entries))
            for at, (entry, fields) in enumerate(entries, 1):
                position = entry.decode()
                behind = len(entries) - at if len(entries) < count else None
                yield Event({"id": position, "fields": pairs(fields)}, position=position, behind=behind)
            if not entries:
                yield Progress(behind=0)
            count = min(count + 1, entries_max)
    finally:
        await session.close()


async def _beginning(session: Session, key: str, begin: str) -> str:
    """Return the id just before the first entry to deliver."""
    if begin == "earliest":
        return "0-0"
    if begin == "latest":
        last = await session.ask("XREVRANGE", key, "+", "-", "COUNT", 1)
        return last[0][0].decode() if last else "0-0"
    if entry := re.fullmatch(r"(\d{1,19})-(0|[1-9]\d{0,18})", begin):
        first = int(entry[1]) << 64 | int(entry[2])
    else:
        try:
            moment = datetime.fromisoformat(begin)
        except ValueError:
            moment = None
        if moment is None or moment.tzinfo is None:
            raise invalid(
                f"cannot begin at {begin!r}: use earliest, latest, an entry's id, or a time as 2026-01-31T08:00:00Z"
            )
        first = round(1000 * moment.timestamp()) << 64
    return "{}-{}".format(*divmod(max(first - 1, 0), 1 << 64))
