"""Steps for the most common Redis operations, and two steps for arbitrary commands."""

from __future__ import annotations

import itertools
import math
from typing import Any, Final, Literal, NotRequired, TypedDict

from thaiyyal import Code, StepContext, StepFailed, step_type
from thaiyyal_kit.bounds import check_limit, invalid, result_bytes_max, rows_max, too_large
from thaiyyal_kit.values import read_json
from thaiyyal_redis.connection import Redis
from thaiyyal_redis.values import answer_to, bounded, plain, words_of
from thaiyyal_redis.writing import once

scans_max: Final = 100  # SCAN calls per page of keys.

# These commands read no key, so Redis does not flag them as read-only.
_HARMLESS: Final = ("info", "ping", "time")


class Command(TypedDict):
    """One command.

    Attributes:
        command: The command name, such as HSET.
        arguments: The arguments of the command.
    """

    command: Code
    arguments: NotRequired[list[Any]]


class Found(TypedDict):
    found: bool
    value: Any


class Stored(TypedDict):
    stored: bool


class Count(TypedDict):
    count: int


class Answer(TypedDict):
    value: Any


class Answers(TypedDict):
    values: list[Any]


class Added(TypedDict):
    id: str


class Keys(TypedDict):
    keys: list[Any]
    next: str | None


@step_type("redis.get", effect="read")
async def get(*, connection: Redis, key: str, format: Literal["text", "json", "bytes"] = "text") -> Found:
    """Returns the value of a key, or null if the key does not exist.

    Args:
        key: The key name.
        format: How to decode the value. Text that is not valid UTF-8 is returned as bytes.
    """
    value = await connection.ask("GET", key)
    if value is None or format != "json":
        return {"found": value is not None, "value": value if format == "bytes" else plain(value)}
    try:
        return {"found": True, "value": read_json(value)}
    except (ValueError, ArithmeticError, RecursionError) as error:
        text = f'the value of {key} is not JSON ({error}): read it with "format": "text"'
        raise StepFailed(text, code="value_refused", retryable=False) from None


@step_type("redis.set", effect="write", repeatable=True)
async def put(
    *,
    connection: Redis,
    key: str,
    value: Any,
    ttl_s: float | None = None,
    only_if: Literal["missing", "present"] | None = None,
    ctx: StepContext,
) -> Stored:
    """Stores a value under a key.

    Args:
        key: The key name.
        value: A string or bytes. Other values are stored as JSON.
        ttl_s: The number of seconds after which the key expires. By default, it never expires.
        only_if: Store the value only if the key is missing, or only if it is present.
    """
    condition = {"missing": ["NX"], "present": ["XX"], None: []}[only_if]
    lifetime = [] if ttl_s is None else ["PX", _milliseconds(ttl_s)]
    (answer,) = await once(connection, [words_of("SET", [key, value, *condition, *lifetime])], ctx)
    return {"stored": answer is not None}


@step_type("redis.delete", effect="write", repeatable=True)
async def delete(*, connection: Redis, keys: list[str], ctx: StepContext) -> Count:
    """Deletes keys, and returns how many of them existed.

    Args:
        keys: The key names.
    """
    commands = [words_of("DEL", keys[at : at + 1000]) for at in range(0, len(keys), 1000)]
    return {"count": sum(await once(connection, commands, ctx))}


@step_type("redis.increment", effect="write", repeatable=True)
async def increment(
    *, connection: Redis, key: str, by: int = 1, ttl_s: float | None = None, ctx: StepContext
) -> Answer:
    """Increments a counter, which starts at 0, and returns its new value.

    Args:
        key: The key name.
        by: The amount to add. A negative amount decrements the counter.
        ttl_s: The number of seconds after which the counter expires, unless it already has an expiry.
    """
    lifetime = [] if ttl_s is None else [words_of("PEXPIRE", [key, _milliseconds(ttl_s), "NX"])]
    return {"value": (await once(connection, [words_of("INCRBY", [key, by]), *lifetime], ctx))[0]}


@step_type("redis.publish", effect="write", repeatable=True)
async def publish(*, connection: Redis, channel: str, value: Any, ctx: StepContext) -> Count:
    """Publishes a message to a channel, and returns the number of subscribers that received it.

    Args:
        channel: The channel name.
        value: A string or bytes. Other values are sent as JSON.
    """
    return {"count": (await once(connection, [words_of("PUBLISH", [channel, value])], ctx))[0]}


@step_type("redis.add", effect="write", repeatable=True)
async def add(
    *, connection: Redis, key: str, fields: dict[str, Any], keep: int | None = None, ctx: StepContext
) -> Added:
    """Adds an entry to a stream.

    Args:
        key: The key of the stream.
        fields: The fields of the entry. Values other than strings and bytes are stored as JSON.
        keep: The maximum number of entries to retain. Older entries are deleted, even if they are unread.
    """
    if not fields or (keep is not None and keep < 1):
        raise invalid("an entry needs at least one field, and keep must be at least 1")
    trimming = [] if keep is None else ["MAXLEN", keep]
    words = words_of("XADD", [key, *trimming, "*", *(part for pair in fields.items() for part in pair)])
    return {"id": (await once(connection, [words], ctx))[0]}


@step_type("redis.keys", effect="read")
async def keys(
    *, connection: Redis, pattern: str = "*", limit: int | None = None, after: str | None = None
) -> Keys:
    """Lists keys, without blocking the server.

    Args:
        pattern: A glob pattern, such as `cart:*`.
        limit: The approximate page size. Without it, the step fails if there are more than 10,000 keys.
        after: The `next` value of the previous page.
    """
    check_limit(limit)
    if after and not after.isdecimal():
        raise invalid("after is not the `next` of a page of keys")
    found: dict[bytes, None] = {}
    cursor, own = (after or "0").encode(), connection.keys_prefix.encode()
    for _ in range(scans_max) if limit else itertools.count():
        count = limit - len(found) if limit else 1000
        cursor, some = await connection.ask("SCAN", cursor, "MATCH", pattern, "COUNT", count)
        found |= dict.fromkeys(each for each in some if not (own and each.startswith(own)))
        size = sum(map(len, found))
        if not limit and (len(found) > rows_max or size > result_bytes_max):
            raise too_large("the list", "give a narrower pattern, or take pages with limit and after")
        if cursor == b"0" or (limit and (2 * len(found) > limit or size > 1 << 20)):
            break
    return {"keys": plain(list(found)), "next": None if cursor == b"0" else cursor.decode()}


@step_type("redis.query", effect="read")
async def query(*, connection: Redis, command: Code, arguments: list[Any] | None = None) -> Answer:
    """Runs a read-only command.

    Args:
        command: The command name, such as HGETALL.
        arguments: The arguments of the command.
    """
    words = words_of(command, arguments or [])
    names = [
        command.lower(),
        b"|".join(words[:2])[:100].decode(errors="replace").lower(),
    ]  # The second name is for subcommands, such as XINFO STREAM.
    if names[0] not in _HARMLESS and connection.reading_commands.isdisjoint(names):
        known = [each for each in await connection.ask("COMMAND", "INFO", *names) if each]
        if not known:
            raise invalid(f"the server has no command {command}")
        if b"readonly" not in known[-1][2]:
            raise invalid(f"{command} is not read-only: use redis.execute")
        connection.reading_commands.add(known[-1][0].decode().lower())
    return {"value": bounded(answer_to(words[0], await connection.ask(*words)))}


@step_type("redis.execute", effect="write", repeatable=True)
async def execute(*, connection: Redis, commands: list[Command], ctx: StepContext) -> Answers:
    """Runs commands without interleaving others. They take effect only once, even if the step is retried.

    Args:
        commands: A list of objects, each with `command` and `arguments`.
    """
    words = [words_of(each["command"], each.get("arguments", [])) for each in commands]
    return {"values": await once(connection, words, ctx)}


def _milliseconds(ttl_s: float) -> int:
    if not 0 < ttl_s < 1e12:
        raise invalid(f"ttl_s is {ttl_s}: give seconds above 0, or leave it out")
    return math.ceil(1000 * ttl_s)
