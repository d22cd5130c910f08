"""Async access to archive folders. The blocking I/O runs in a dedicated thread pool."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from io import BytesIO
from typing import BinaryIO, Final

from node.errors import Unavailable
from node.features.audit.log.archive_stores import ArchiveStore, open_archive_store
from node.features.audit.storage.segment_copy import read_timeout_s
from node.features.audit.storage.segments import AuditSegment

_THREADS: Final = 16
_WRITE_TIMEOUT_S: Final = 900.0  # Enough for a full segment at 0.5 Mbit/s.


@dataclass(frozen=True, slots=True)
class ArchiveFolder:
    """One cluster's folder in an archive. Implements `SegmentSource`, and raises `Unavailable` if I/O fails."""

    address: str
    cluster: str
    store: ArchiveStore
    threads: ThreadPoolExecutor

    @property
    def where(self) -> str:
        """The name of this source in error messages."""
        return "the archive"

    def name_of(self, segment: AuditSegment, end: str) -> str:
        """Return the path, within the archive, of the segment's file with the given suffix."""
        return f"{self.cluster}/segments/{segment.name}{end}"

    async def piece(self, segment: AuditSegment, end: str, start: int, size: int) -> bytes | None:
        """Read a byte range of a segment file, or return None if the file does not exist."""
        return await self._run(
            lambda: self.store.read(self.name_of(segment, end), start, size), read_timeout_s(size)
        )

    async def put(self, name: str, source: bytes | BinaryIO) -> bool:
        """Write a file atomically and durably. Return False if it already exists."""
        file = BytesIO(source) if isinstance(source, bytes) else source
        return await self._run(lambda: self.store.put(name, file), _WRITE_TIMEOUT_S)

    async def _run[T](self, work: Callable[[], T], wait_s: float) -> T:
        running = asyncio.get_running_loop().run_in_executor(self.threads, work)
        try:
            done, _ = await asyncio.wait([running], timeout=wait_s)
        finally:
            running.cancel()
        if not done:
            raise Unavailable(f"no response within {wait_s:.0f} s")
        try:
            return running.result()
        except OSError as error:
            raise Unavailable(
                f"{error.filename}: {error.strerror}" if error.filename else str(error)
            ) from None


@dataclass(frozen=True, slots=True)
class BestEffortArchiveSource:
    """An archive folder that is not known to have a segment, so callers do not wait for it to become reachable."""

    folder: ArchiveFolder
    where = "an archive"

    async def piece(self, segment: AuditSegment, end: str, start: int, size: int) -> bytes | None:
        """Read a byte range, or return None if the file is missing or the archive is unreachable."""
        try:
            return await self.folder.piece(segment, end, start, size)
        except Unavailable:
            return None


class ArchivePool:
    """Owns the archive stores and a separate thread pool, so that a hung store cannot block other threads."""

    def __init__(self, lock_s: float) -> None:
        self._lock_s = lock_s
        self._threads = ThreadPoolExecutor(_THREADS, thread_name_prefix="audit-archive")
        self._stores: dict[str, ArchiveStore] = {}

    def folder(self, address: str, cluster: str) -> ArchiveFolder:
        """Return the cluster's folder in the given archive, without doing any I/O."""
        if address not in self._stores:
            self._stores[address] = open_archive_store(address, lock_s=self._lock_s)
        return ArchiveFolder(address, cluster, self._stores[address], self._threads)

    def close(self) -> None:
        """Shut down without waiting for running writes, which is safe because they are atomic."""
        self._threads.shutdown(wait=False, cancel_futures=True)
