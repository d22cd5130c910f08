"""Ridding both stores of the bytes of what was deleted in them. Flushes wait while a file is written anew."""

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
    """Afterwards neither file, nor its WAL, has anything that flushes before the call have deleted or replaced.

    Raises StorageFull, and Unavailable for an error of the disk or a reader that takes more than `wait_s`."""
    live, history = stores._live, stores._history
    try:
        await _retry_until(stores, history.forget_replaced, wait_s, "a backup is being made of this node")
        # Else each try would write the first file anew, and fail at the second.
        await stores._write(
            lambda: stores._exclusively(lambda: check_free_space(history._connection, history.path))
        )
        await _scrub(stores, live._connection, live._path, wait_s)
        await _scrub(stores, history._connection, history.path, wait_s)
    except (sqlite3.Error, OSError) as error:
        if _is_disk_full(error):
            raise StorageFull(
                "the disk became full while the stores were written anew; free some space"
            ) from error
        raise Unavailable(f"the stores could not be written anew: {error}; look at the disk") from error
    live.key_row_reader.close()
    await stores.read_history(lambda reader: reader.drop_cache())


def _is_disk_full(error: sqlite3.Error | OSError) -> bool:
    if isinstance(error, OSError):
        return error.errno in (errno.ENOSPC, errno.EDQUOT)
    return getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_FULL


async def _scrub(stores: Stores, connection: sqlite3.Connection, path: Path, wait_s: float) -> None:
    is_read = f"{path.name} is being read, by a snapshot, a backup or another program"
    # Before, too: behind a reader that stays, each try would add the whole file to the WAL.
    await _retry_until(stores, lambda: empty_wal(connection, path), wait_s, is_read)
    cancelled = threading.Event()
    try:
        await stores._write(lambda: stores._exclusively(lambda: rebuild(connection, path, cancelled.is_set)))
    finally:
        cancelled.set()  # a node that stops does not wait for gigabytes
    await _retry_until(stores, lambda: empty_wal(connection, path), wait_s, is_read)


async def _retry_until(stores: Stores, succeeds: Callable[[], bool], wait_s: float, why_not: str) -> None:
    """Try in the writers' thread; flushes have their turn between."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + wait_s
    while not await stores._write(lambda: stores._exclusively(succeeds)):
        if loop.time() >= deadline:
            raise Unavailable(f"what was deleted cannot be overwritten yet: {why_not}; try again afterwards")
        await asyncio.sleep(_POLL_INTERVAL_S)
