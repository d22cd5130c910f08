"""Joins the backups of several partitions into one stream, on the node that received the request.

The partitions are copied at different moments. So the backup starts only while no tenant moves to or from one of them,
and fails if a move starts before its end. Each tenant is then in exactly one part, and is complete. To avoid that
failure, the backup has the leader of `default` delay new moves.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator, Collection, Iterator
from io import BytesIO
from typing import Final

import msgspec

from node.api.call import Call
from node.api.responses.problems import invalid_query
from node.authorization.caller import acting_as
from node.cluster.partitions.directory import DEFAULT, DEFAULT_PARTITION, Directory, TenantPlacement
from node.errors import Overloaded, ThaiyyalError, Unavailable
from node.features.backup.format import BACKUP_MAGIC, KEY_FILE_MAGIC, BackupDecoder, BackupPart
from node.features.partitions.recovery.queries import DelayMoves
from thaiyyal.api.backup import WITH_KEYS, key_file_prefix

MOVE_WAIT_S: Final = 20.0
"""The time that a backup waits for running moves. A client waits a minute for the first byte."""
RETRY_WAIT_S: Final = 300.0
"""The time for which new moves are delayed after a backup has given up waiting, so that its next try can start."""
_DELAY_S: Final = 30.0  # New moves resume after this time if the backup's node fails.
_RENEW_S: Final = 3.0


class _PartStream:
    """The stream from the leader of one partition: its key file, if that was requested, and then its backup."""

    def __init__(self, name: str, chunks: AsyncIterator[bytes]) -> None:
        self._name = name
        self.chunks = chunks
        self._first = b""
        self.key_bytes = 0
        self.has_keys = False

    async def start(self) -> None:
        first = await self.read()
        if first.startswith(WITH_KEYS):
            self.key_bytes, first = int.from_bytes(first[len(WITH_KEYS) :], "little"), await self.read()
        magic = KEY_FILE_MAGIC if self.key_bytes else BACKUP_MAGIC
        self.has_keys = bool(BackupDecoder(BytesIO(first), self._name, magic).header.lineage)
        self._first = first

    async def read(self) -> bytes:
        """Return the next chunk, or b"" at the end."""
        chunk, self._first = self._first, b""
        with _naming(self._name), contextlib.suppress(StopAsyncIteration):
            while not chunk:
                chunk = await anext(self.chunks)
        return chunk


class ClusterBackup:
    """One backup of the partition `only`, or else of all partitions whose data may leave their regions."""

    def __init__(self, call: Call, only: str) -> None:
        if only == DEFAULT_PARTITION:
            raise invalid_query("partition", "`default` is backed up with the cluster; omit the partition")
        self._call = call
        self._only = only
        self._has_given_up = False
        self.has_keys = False
        """Whether any partition has classified data. It is known after the first chunk."""

    async def chunks(self, *, with_keys: bool, with_audit: bool, with_logs: bool) -> AsyncIterator[bytes]:
        """Yield the response body. Raises `Unavailable`, which names the partition or the moving tenant."""
        routing, id = self._call.server.routing, secrets.token_hex(8)
        if self._only:
            await routing.server_of(self._only)  # Raises `OutsideRegion` or `NotFound`.
        await self._delay_moves(_DELAY_S)
        renewal, parts = asyncio.create_task(self._renew_delay()), list[_PartStream]()
        try:
            before = await self._wait_for_moves()
            names = self._names(before)
            separate = tuple(name for name in before.partitions if name not in names and not self._only)
            for at, name in enumerate(names):
                with _naming(name):
                    node = (await routing.server_of(name)).node
                part = BackupPart(id, before.partitions.get(name, DEFAULT), tuple(names[at + 1 :]), separate)
                chunks = node.admin.backup(
                    with_keys=with_keys,
                    with_audit=with_audit,
                    with_logs=with_logs,
                    part=msgspec.msgpack.encode(part),
                )
                parts.append(_PartStream(name, chunks))
            for outcome in await asyncio.gather(*(each.start() for each in parts), return_exceptions=True):
                if outcome is not None:
                    raise outcome
            self.has_keys = any(each.has_keys for each in parts)
            last = b""
            async for chunk in self._join(parts, with_keys=with_keys):
                if last:
                    yield last
                last = chunk
            await self._check_no_move(before)  # A move also deletes history that the source had yet to send.
            yield last
        finally:
            renewal.cancel()
            for each in parts:
                await each.chunks.aclose()  # type: ignore[attr-defined]
            await self._delay_moves(RETRY_WAIT_S if self._has_given_up else 0.0)

    async def _delay_moves(self, seconds: float) -> None:
        partitions = self._call.node.partitions
        query = DelayMoves(tuple(self._names(partitions.directory)), seconds)
        with contextlib.suppress(ThaiyyalError), acting_as(None):  # `_check_no_move` detects any move.
            await partitions.default_context().partition_calls.query(
                DEFAULT_PARTITION, query, timeout_s=_RENEW_S
            )

    async def _renew_delay(self) -> None:
        while True:
            await asyncio.sleep(_RENEW_S)
            await self._delay_moves(_DELAY_S)

    async def _join(self, parts: list[_PartStream], *, with_keys: bool) -> AsyncIterator[bytes]:
        if with_keys and self.has_keys:
            yield key_file_prefix(sum(each.key_bytes for each in parts))
        for each in parts:
            while each.key_bytes > 0 and (chunk := await each.read()):
                each.key_bytes -= len(chunk)
                if self.has_keys:
                    yield chunk
        for each in parts:
            while chunk := await each.read():
                yield chunk

    def _names(self, directory: Directory) -> list[str]:
        if self._only:
            return [self._only]
        return [DEFAULT_PARTITION, *(name for name, each in directory.partitions.items() if not each.within)]

    async def _current_directory(self) -> Directory:
        partitions = self._call.node.partitions
        try:
            with _naming(DEFAULT_PARTITION):
                await partitions.refresh()
        except Unavailable:
            if not self._only:  # Without `default`, no move can start.
                raise
        return partitions.directory

    async def _wait_for_moves(self) -> Directory:
        partitions, directory = self._call.node.partitions, await self._current_directory()
        deadline = asyncio.get_running_loop().time() + MOVE_WAIT_S
        while moving := _moving_tenants(directory, self._names(directory)):
            try:
                async with asyncio.timeout_at(deadline):
                    await partitions.changed.wait()
            except TimeoutError:
                self._has_given_up = True
                raise Unavailable(
                    f"the tenant {moving[0]} is moving between partitions; run the backup again after the move "
                    "has ended, or abandon the move"
                ) from None
            directory = partitions.directory
        return directory

    async def _check_no_move(self, before: Directory) -> None:
        names, after = self._names(before), await self._current_directory()
        for tenant, now in after.tenants.items():
            was = before.placement_of(tenant)
            if now != was and (_concerns(now, names) or was.partition in names or now.partition in names):
                raise Unavailable(
                    f"the tenant {tenant} started to move during the backup; run the backup again"
                )


def _moving_tenants(directory: Directory, names: Collection[str]) -> list[str]:
    return [tenant for tenant, placement in directory.tenants.items() if _concerns(placement, names)]


def _concerns(placement: TenantPlacement, names: Collection[str]) -> bool:
    """Return whether the tenant is moving to or from one of the partitions."""
    return placement.source in names or placement.target in names


@contextlib.contextmanager
def _naming(partition: str) -> Iterator[None]:
    """Add the name of a partition to its errors."""
    try:
        yield
    except Overloaded:
        raise
    except ThaiyyalError as error:
        raise Unavailable(f"partition {partition} cannot be backed up: {error.message}") from None
