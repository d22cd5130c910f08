"""A dry run on a node that could hold the trigger: its next messages are read, and none is acknowledged."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from node.coordinator.state.tables import encode
from node.errors import Conflict, Overloaded, ThaiyyalError
from node.features.schedules.definition import definition_of
from node.features.schedules.triggers.duty import Sources, source_of
from node.features.schedules.triggers.wire import PEEK_S, Peek, Peeked
from node.worker.hosts.terms import Reading, Source, Wanted
from thaiyyal.contract.triggers import TriggerContext
from workflow import codec

DRY_RUNS_MAX: Final = 8
"""At once, on one node."""
SHOWN_BYTES_MAX: Final = 256 * 1024
"""Of a message in a dry run."""
_PARTITIONS_AT_ONCE: Final = 32
_FIRST_S, _MORE_S = 5.0, 1.0
"""Of silence, before the first message of a partition and behind one."""
_decode_peek: Final = msgspec.msgpack.Decoder(Peek).decode


class Peeking:
    """Answers `Peek`."""

    def __init__(self, sources: Sources) -> None:
        self._sources = sources
        self._room = asyncio.Semaphore(DRY_RUNS_MAX)

    async def peek(self, caller: str, payload: bytes) -> bytes:
        """Raises Conflict with what the trigger has failed for, Overloaded."""
        if self._room.locked():
            raise Overloaded(f"{DRY_RUNS_MAX} dry runs are under way", limit="dry_runs_max")
        peek = _decode_peek(payload)
        source = source_of(peek.tenant, definition_of(peek.definition), peek.pin)
        found: list[Peeked] = []
        failure: BaseException | None = None
        try:
            async with self._room, asyncio.timeout(PEEK_S), asyncio.TaskGroup() as group:
                if not peek.count:
                    await self._try_places(source, peek)
                    return encode(found)
                names = (await self._sources.partitions(source))[::-1]
                for _ in names[:_PARTITIONS_AT_ONCE]:
                    group.create_task(self._read_some(source, peek, names, found), name="triggers.peek")
        except* TimeoutError:
            failure = None if found else Conflict(f"nothing has come within {PEEK_S:g} s")
        except* ThaiyyalError as errors:
            failure = errors.exceptions[0]
        if failure is not None:
            raise Conflict(f"{source.trigger} cannot be read: {failure}")
        return encode(sorted(found, key=lambda each: each.partition))

    async def _try_places(self, source: Source, peek: Peek) -> None:
        for name, (position, begin) in peek.places.items():
            context = TriggerContext(name=peek.known_as, begin=begin, prefetch=1, dry_run=True)
            async with self._sources.read(source, Wanted(name, position, context)) as reading:
                with suppress(TimeoutError):
                    async with asyncio.timeout(_FIRST_S):
                        await reading.take()

    async def _read_some(self, source: Source, peek: Peek, names: list[str], found: list[Peeked]) -> None:
        while names and len(found) < peek.count:
            name = names.pop()
            position, begin = peek.places.get(name, (None, peek.begin))
            context = TriggerContext(name=peek.known_as, begin=begin, prefetch=peek.count, dry_run=True)
            async with self._sources.read(source, Wanted(name, position, context)) as reading:
                with suppress(TimeoutError):
                    await _read_into(found, reading, name, peek.count)


async def _read_into(found: list[Peeked], reading: Reading, partition: str, count: int) -> None:
    """Raises TimeoutError when nothing more comes."""
    has_any = was_empty = False
    async with asyncio.timeout(_FIRST_S) as silence:
        while len(found) < count and (reads := await reading.take()):
            messages = [each for each in reads if each.is_message]
            for read in messages[: count - len(found)]:
                value = b"" if read.problem else codec.encode(read.value)
                shown = value if len(value) <= SHOWN_BYTES_MAX else b""
                found.append(Peeked(partition, read.position, shown, read.problem))
            if not has_any and (before := reads.index(messages[0]) if messages else len(reads)):
                await reading.acknowledge(before)  # no messages, but they count for the prefetch
            has_any = has_any or bool(messages)
            if messages or (reads[-1].behind == 0 and not was_empty):
                was_empty = not messages
                silence.reschedule(asyncio.get_running_loop().time() + _MORE_S)
