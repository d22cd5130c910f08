"""Removes the bytes of deleted data from both stores. Flushes wait while a file is rewritten."""

from __future__ import annotations

import asyncio
import errno
import sqlite3
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final

from node.coordinator.state.store.stores import Stores
from node.coordinator.state.store.vacuum import check_free_space, empty_wal, rebuild
from node.errors import StorageFull, Unavailable

_POLL_INTERVAL_S: Final = 0.25


async def scrub_stores(stores: Stores, *, wait_s: float) -> None:
    """Rewrite both files, so that neither they nor their WALs contain data that earlier flushes deleted or replaced.

    Raises `StorageFull`, or `Unavailable` for a disk error or a reader that takes longer than `wait_s`.
    """
    live, history = stores._live, stores._history
    try:
        await _retry_until(stores, history.forget_replaced, wait_s, "a backup is being made of this node")
        # Check first, or each retry would rewrite the first file and then fail on the second.
        await stores._write(
            lambda: stores._exclusively(lambda: check_free_space(history._connection, history.path))
        )
        await _scrub(stores, live._connection, live._path, wait_s)
        await _scrub(stores, history._connection, history.path, wait_s)
    except (sqlite3.Error, OSError) as error:
        if _is_disk_full(error):
            raise StorageFull(
                "the disk became full while the stores were being rewritten; free some space"
            ) from error
        raise Unavailable(f"the stores could not be rewritten: {error}; check the disk") from error
    live.reader.close()
    await stores.read_history(lambda reader: reader.drop_cache())


def _is_disk_full(error: sqlite3.Error | OSError) -> bool:
    if isinstance(error, OSError):
        return error.errno in (errno.ENOSPC, errno.EDQUOT)
    return getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_FULL


async def _scrub(stores: Stores, connection: sqlite3.Connection, path: Path, wait_s: float) -> None:
    is_read = f"{path.name} is being read, by a snapshot, a backup or another program"
    # Empty the WAL first too. With a long-running reader, each retry would add the whole file to it.
    await _retry_until(stores, lambda: empty_wal(connection, path), wait_s, is_read)
    cancelled = threading.Event()
    try:
        await stores._write(lambda: stores._exclusively(lambda: rebuild(connection, path, cancelled.is_set)))
    finally:
        cancelled.set()  # so that shutdown does not wait for a large file
    await _retry_until(stores, lambda: empty_wal(connection, path), wait_s, is_read)


async def _retry_until(stores: Stores, succeeds: Callable[[], bool], wait_s: float, why_not: str) -> None:
    """Retry `succeeds` in the writer thread until it returns True. Flushes run between the tries."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + wait_s
    while not await stores._write(lambda: stores._exclusively(succeeds)):
        if loop.time() >= deadline:
            raise Unavailable(f"deleted data cannot be overwritten yet: {why_not}; try again afterwards")
        await asyncio.sleep(_POLL_INTERVAL_S)
