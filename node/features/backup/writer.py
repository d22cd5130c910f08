"""Streams a backup of everything at one applied index, while the node keeps running.

Copying, compression and checksums run in a dedicated thread, one chunk at a time, and only as fast as the reader
consumes them. Memory use is limited to a few blocks, one frame and the payload table. The live tables are first spooled
to an unnamed file, so that a slow reader does not hold a transaction on live.db.
"""

from __future__ import annotations

import asyncio
import errno
import sqlite3
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.metadata import version
from typing import IO, Any, Final
from weakref import WeakSet

from node.coordinator.coordinator import Coordinator
from node.coordinator.run.commands import CountNodeTime
from node.coordinator.state.store.copies import HISTORY_FORMAT, LIVE_FORMAT, Frame, StoreCopy
from node.errors import Overloaded, StorageFull, ThaiyyalError, Unavailable
from node.features.audit.storage.reader import AuditLog
from node.features.backup.audit_segments import FILES_TABLE, BackupAuditSegments
from node.features.backup.format import (
    BLOCK_BYTES,
    KEY_FILE_MAGIC,
    BackupEncoder,
    BackupHeader,
    BackupPart,
    BackupSection,
    encode_frame,
)
from node.features.backup.keys import BARE_ROWS, bare_rows, lineage_of
from node.features.backup.payloads import OBJECTS_TABLE, BackupPayloads
from node.values.key_row_format import KEY_ROWS_TABLE, SUBJECTS_TABLE, decode_row
from thaiyyal.api.backup import key_file_prefix

_SPOOL_MEMORY_BYTES: Final = 4 << 20  # live tables up to this size are spooled in memory
_COUNT_S: Final = 2.0
_SLEEP_RATIO: Final = 0.5
"""The thread sleeps for this fraction of its CPU time, so a backup uses at most two thirds of a core."""

_in_progress: Final[WeakSet[Coordinator]] = WeakSet()


async def write_backup(
    coordinator: Coordinator,
    *,
    with_keys: bool = False,
    with_audit: bool = False,
    cluster_id: str = "",
    part: BackupPart | None = None,
    logs: AsyncIterator[Frame] | None = None,
) -> AsyncIterator[bytes]:
    """Yield a backup that includes everything acknowledged before the first chunk is requested.

    With `with_keys`, the key file comes first, if there is one (thaiyyal/api/backup.py). `with_audit` includes the
    audit log segments on this node's disk. `logs` yields the step logs to include. A `part` always has a key file.

    `coordinator.serve()` must be running. Call `aclose` on the iterator if it is not read to the end.

    Raises Overloaded if this node is already writing a backup, Unavailable if the stores cannot be brought up to date
    or read, and StorageFull. The output before an error lacks its trailer, so readers reject it.
    """
    if coordinator in _in_progress:
        raise Overloaded(
            "a backup is already running; wait for it to finish (limit: backups_max)",
            limit="backups_max",
            retry_after_s=10.0,
        )
    _in_progress.add(coordinator)
    loop = asyncio.get_running_loop()
    worker = ThreadPoolExecutor(1, thread_name_prefix="backup")
    try:
        await _count_node_time(coordinator)
        copy = await coordinator.replica.begin_copy()
        lineage = lineage_of(coordinator.state)
        segments = BackupAuditSegments(
            coordinator.singleton(AuditLog), copy.audit_start, include_files=with_audit
        )
        encoder = BackupEncoder()
        pieces = _pieces(
            encoder,
            copy,
            segments,
            cluster_id,
            lineage,
            with_keys and bool(lineage or part),
            lambda digest: coordinator.payloads.needs(digest),
            has_step_logs=logs is not None,
            part=part,
        )
        try:
            while (piece := await loop.run_in_executor(worker, _next, pieces)) is not None:
                yield piece
            if logs is not None:
                async for table, rows in logs:
                    for block in await loop.run_in_executor(worker, _log_blocks, encoder, table, rows):
                        yield block
            for block in await loop.run_in_executor(worker, lambda: list(encoder.end())):
                yield block
        finally:
            # Queued after any chunk in progress, so that the thread that opened the stores closes them.
            await asyncio.shield(loop.run_in_executor(worker, _close, pieces, copy))
    finally:
        worker.shutdown(wait=False)
        _in_progress.discard(coordinator)


async def _count_node_time(coordinator: Coordinator) -> None:
    """Record the node time used since the last count, unless the cluster cannot commit.

    A backup has no members, so this time could not be added after a restore, and the work done in it would appear free.
    """
    if coordinator.is_leading:
        with suppress(ThaiyyalError, TimeoutError):
            async with asyncio.timeout(_COUNT_S):
                await coordinator.commands.propose(CountNodeTime())


def _log_blocks(encoder: BackupEncoder, table: str, rows: list[Any]) -> list[bytes]:
    """Return at least one block, because a client gives up if comparing the voters' logs sends nothing for long."""
    return [*encoder.frame(BackupSection.LOGS, table, encode_frame(table, rows), len(rows)), *encoder.flush()]


def _close(pieces: Iterator[bytes], copy: StoreCopy) -> None:
    close = getattr(pieces, "close", None)
    if close is not None:
        close()
    copy.close()


def _next(pieces: Iterator[bytes]) -> bytes | None:
    try:
        return next(pieces, None)
    except sqlite3.Error as error:
        raise Unavailable(f"a store could not be read for the backup: {error}") from error
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise StorageFull(
                f"there is not enough free disk space for the live state in the backup: {error}"
            ) from error
        raise Unavailable(f"the backup could not be written: {error}") from error


def _pieces(
    encoder: BackupEncoder,
    copy: StoreCopy,
    segments: BackupAuditSegments,
    cluster_id: str,
    lineage: str,
    with_keys: bool,
    is_needed: Callable[[bytes], bool],
    *,
    has_step_logs: bool,
    part: BackupPart | None,
) -> Iterator[bytes]:
    key_encoder = BackupEncoder()
    throttle = _CpuThrottle()
    header = BackupHeader(
        created_at=time.time(),
        cluster_time=copy.now,
        applied_index=copy.index,
        applied_term=copy.term,
        software=version("thaiyyal-node"),
        live_format=LIVE_FORMAT,
        history_format=HISTORY_FORMAT,
        lineage=lineage,
        cluster_id=cluster_id,
        audit_left_out=segments.left_out,
        has_step_logs=has_step_logs,
        part=part,
    )
    head = encoder.head(header)
    payloads = BackupPayloads(copy.directory)
    with _spool(copy) as live, _spool(copy) as keys:
        keys.write(key_encoder.head(header, KEY_FILE_MAGIC))
        for table, rows in copy.live_frames():
            if table == "payloads":
                payloads.add(rows)
            elif table == KEY_ROWS_TABLE:
                decoded = [(id, decode_row(encoded)) for id, encoded in rows]
                payloads.exclude([name for _, row in decoded for name in row.uploads])
                _put(live, encoder, BARE_ROWS, bare_rows(decoded))
                if with_keys:
                    _put(keys, key_encoder, table, rows)
            elif table != SUBJECTS_TABLE:
                if table == "executions":  # the last table
                    payloads.include_used_by(rows)
                _put(live, encoder, table, rows)
            throttle()
        for rows in payloads.rows():
            _put(live, encoder, "payloads", rows)
        if with_keys:
            keys.writelines(key_encoder.end())
            yield key_file_prefix(keys.tell())
            yield from _read_back(keys)
        yield head
        yield from _read_back(live)
    for table, rows in copy.history_frames():
        yield from encoder.frame(BackupSection.HISTORY, table, encode_frame(table, rows), len(rows))
        throttle()
    for objects in payloads.frames(is_needed):
        yield from encoder.frame(
            BackupSection.PAYLOADS, OBJECTS_TABLE, encode_frame(OBJECTS_TABLE, [objects]), 1
        )
        throttle()
    for row in segments.rows():
        yield from encoder.frame(BackupSection.AUDIT, FILES_TABLE, encode_frame(FILES_TABLE, [row]), 1)
        throttle()


def _spool(copy: StoreCopy) -> IO[bytes]:
    return tempfile.SpooledTemporaryFile(_SPOOL_MEMORY_BYTES, dir=str(copy.directory))


def _put(spool: IO[bytes], encoder: BackupEncoder, table: str, rows: list[Any]) -> None:
    for block in encoder.frame(BackupSection.LIVE, table, encode_frame(table, rows), len(rows)):
        spool.write(block)


def _read_back(spool: IO[bytes]) -> Iterator[bytes]:
    spool.seek(0)
    while piece := spool.read(BLOCK_BYTES):
        yield piece


class _CpuThrottle:
    """Sleeps between chunks, in proportion to the CPU time that the last chunk used."""

    def __init__(self) -> None:
        self._used = time.thread_time()

    def __call__(self) -> None:
        used = time.thread_time()
        time.sleep((used - self._used) * _SLEEP_RATIO)
        self._used = used
