"""Performs a trigger's dry run on an eligible node: reads the next messages without acknowledging them."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from node.coordinator.state.tables import encode
from node.errors import Conflict, Overloaded, ThaiyyalError
from node.features.triggers.definition import definition_of
from node.features.triggers.message_triggers.assignment_task import MessageSources, source_of
from node.features.triggers.message_triggers.wire import PEEK_TIMEOUT_S, PeekedMessage, PeekRequest
from node.language import codec
from node.worker.hosts.interfaces import PackageTrigger, TriggerEventStream, TriggerReadOptions
from thaiyyal.contract.triggers import TriggerContext

DRY_RUNS_MAX: Final = 8
"""The most concurrent dry runs on one node."""
SHOWN_BYTES_MAX: Final = 256 * 1024
"""The largest message that a dry run shows."""
_PARTITIONS_AT_ONCE: Final = 32
_FIRST_MESSAGE_S, _NEXT_MESSAGE_S = 5.0, 1.0
"""The time to wait for the first message of a partition, and for each further one."""
_decode_peek: Final = msgspec.msgpack.Decoder(PeekRequest).decode


class MessagePeeker:
    """Handles `PeekRequest`s from the leader."""

    def __init__(self, sources: MessageSources) -> None:
        self._sources = sources
        self._slots = asyncio.Semaphore(DRY_RUNS_MAX)

    async def peek(self, caller: str, payload: bytes) -> bytes:
        """Return the next messages, encoded. Raises `Conflict` with the trigger's error, or `Overloaded`."""
        if self._slots.locked():
            raise Overloaded(f"{DRY_RUNS_MAX} dry runs are already running", limit="dry_runs_max")
        peek = _decode_peek(payload)
        source = source_of(peek.tenant, definition_of(peek.definition), peek.pin)
        found: list[PeekedMessage] = []
        failure: BaseException | None = None
        try:
            async with self._slots, asyncio.timeout(PEEK_TIMEOUT_S), asyncio.TaskGroup() as group:
                if not peek.count:
                    await self._check_positions(source, peek)
                    return encode(found)
                names = (await self._sources.partitions(source))[::-1]
                for _ in names[:_PARTITIONS_AT_ONCE]:
                    group.create_task(self._read_partitions(source, peek, names, found), name="triggers.peek")
        except* TimeoutError:
            failure = None if found else Conflict(f"no message arrived within {PEEK_TIMEOUT_S:g} s")
        except* ThaiyyalError as errors:
            failure = errors.exceptions[0]
        if failure is not None:
            raise Conflict(f"{source.trigger} cannot be read: {failure}")
        return encode(sorted(found, key=lambda each: each.partition))

    async def _check_positions(self, source: PackageTrigger, peek: PeekRequest) -> None:
        for name, (position, begin) in peek.places.items():
            context = TriggerContext(name=peek.known_as, begin=begin, prefetch=1, dry_run=True)
            async with self._sources.read(source, TriggerReadOptions(name, position, context)) as reading:
                with suppress(TimeoutError):
                    async with asyncio.timeout(_FIRST_MESSAGE_S):
                        await reading.take()

    async def _read_partitions(
        self, source: PackageTrigger, peek: PeekRequest, names: list[str], found: list[PeekedMessage]
    ) -> None:
        while names and len(found) < peek.count:
            name = names.pop()
            position, begin = peek.places.get(name, (None, peek.begin))
            context = TriggerContext(name=peek.known_as, begin=begin, prefetch=peek.count, dry_run=True)
            async with self._sources.read(source, TriggerReadOptions(name, position, context)) as reading:
                with suppress(TimeoutError):
                    await _read_into(found, reading, name, peek.count)


async def _read_into(
    found: list[PeekedMessage], reading: TriggerEventStream, partition: str, count: int
) -> None:
    """Append messages to `found` until it has `count`. Raises `TimeoutError` when no more arrive."""
    has_any = was_empty = False
    async with asyncio.timeout(_FIRST_MESSAGE_S) as idle_timeout:
        while len(found) < count and (reads := await reading.take()):
            messages = [each for each in reads if each.is_message]
            for read in messages[: count - len(found)]:
                value = b"" if read.problem else codec.encode(read.value)
                shown = value if len(value) <= SHOWN_BYTES_MAX else b""
                found.append(PeekedMessage(partition, read.position, shown, read.problem))
            if not has_any and (before := reads.index(messages[0]) if messages else len(reads)):
                await reading.acknowledge(before)  # These events are not messages, but use up the prefetch.
            has_any = has_any or bool(messages)
            if messages or (reads[-1].behind == 0 and not was_empty):
                was_empty = not messages
                idle_timeout.reschedule(asyncio.get_running_loop().time() + _NEXT_MESSAGE_S)
