"""Creates, sends, receives and installs a running member's snapshots, and compacts its log."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from raft.core import Core
from raft.effects import InstallSnapshot, ReadSnapshot, ReceiveSnapshot
from raft.errors import SnapshotDamaged, StorageFull, Unavailable
from raft.journal import FileJournal
from raft.machine import RaftCounters, StateMachine
from raft.settings import Settings
from raft.snapshots import LARGE_BYTES
from raft.storage_api import Journal, SnapshotMeta, SnapshotReceiver, SnapshotStore
from raft.workers import WorkerThread

_RECEIVE_JOBS_MAX = 64
"""The limit on incoming chunks that wait for the disk. Further chunks are dropped, and the leader resends them."""
_ENTRIES_SCALE_MAX = 4
"""A large snapshot raises `snapshot_log_entries` by at most this factor, because a restart reads every entry."""
_POLL_INTERVAL_S = 0.005
log = logging.getLogger("raft")


class SnapshotManager:
    """Performs the core's snapshot effects in a worker thread, and takes a snapshot when the log has grown."""

    def __init__(
        self,
        *,
        core: Core,
        journal: Journal,
        store: SnapshotStore,
        machine: StateMachine,
        journal_worker: WorkerThread,
        worker: WorkerThread,
        settings: Settings,
        counters: RaftCounters,
        is_running: Callable[[], bool],
        raise_if_stopped: Callable[[], None],
        fail: Callable[[BaseException], None],
        installed: Callable[[int], None],
        pump: Callable[[], None],
    ) -> None:
        """Create the manager with the driver's callbacks.

        `installed(index)` is called after a snapshot has replaced the state, `pump` after the core has received an
        event, and `fail` on a fatal error.
        """
        self._core = core
        self._journal = journal
        self._store = store
        self._machine = machine
        self._journal_worker = journal_worker
        self._worker = worker
        self._settings = settings
        self._counters = counters
        self._is_running = is_running
        self._raise_if_stopped = raise_if_stopped
        self._fail = fail
        self._installed = installed
        self._pump = pump
        self._loop = asyncio.get_running_loop()
        self.installing = False
        """Whether a snapshot is replacing the state. No entries may be applied in the meantime."""
        self.background: asyncio.Task[None] | None = None
        """The task that is creating an automatic snapshot, if any."""
        self._lock = asyncio.Lock()
        self._not_before = 0.0
        self._send_at = 0.0
        self._receiver: SnapshotReceiver | None = None
        self._receive_jobs = 0
        self._sent_whole: dict[str, SnapshotMeta] = {}  # by peer
        # Count the entries applied before this start that no snapshot covers. Later ones are counted as they are
        # applied.
        applied = core.applied_index
        since = max(core.snapshot.index if core.snapshot else 0, core.log.base_index)
        self._log_entries = max(applied - since, 0)
        self._log_bytes = 0
        if isinstance(journal, FileJournal):
            self._log_bytes = max(journal.bytes_after(since) - journal.bytes_after(applied), 0)

    async def create(self) -> int:
        """Store a snapshot of the applied state now and drop the log below it. Returns its index."""
        async with self._lock:
            self._raise_if_stopped()
            newest = self._core.snapshot
            index = await self._create()
            if self._core.snapshot is not newest:
                await self._compact()
            return index

    async def _create(self) -> int:
        """Write a snapshot if the state has advanced, and return the newest index. The caller holds the lock."""
        core = self._core
        newest = core.snapshot.index if core.snapshot else 0
        if self.installing:
            return newest  # a newer snapshot from the leader is being installed
        index, chunks = self._machine.begin_snapshot()
        self._log_bytes = self._log_entries = 0
        if index <= newest:
            return newest
        term, config = core.log.term_at(index), core.log.config_at(index)

        def notify_core(latest: SnapshotMeta | None, _: BaseException | None) -> None:
            if latest is not None and latest.index == index:
                core.snapshot_made(latest)

        try:
            meta: SnapshotMeta = await self._worker.run(
                lambda: self._store.write(index, term, config, chunks)
            )
        except asyncio.CancelledError:
            # The thread keeps running, and may evict the snapshot that the core would send to peers.
            self._worker.submit(self._store.latest, notify_core)
            raise
        self._counters.snapshots_made += 1
        core.snapshot_made(meta)
        log.info(
            "snapshot stored", extra={"event": "raft.snapshot_stored", "log_index": index, "bytes": meta.size}
        )
        return index

    async def _compact(self) -> None:
        """Compact the log up to the oldest retained snapshot, but not past the state machine's durable index."""
        retained = self._store.retained()
        if not retained:
            return
        index = min(
            retained[0].index,
            self._machine.durable_index(),
            self._core.applied_index,
            self._core.synced_index,
        )
        if index <= self._core.log.base_index:
            return
        self._core.compacted(index)
        await self._journal_worker.run(lambda: self._journal.compact(index))

    async def scrub(self, make_durable: Callable[[], Awaitable[None]], wait_s: float) -> None:
        """Implement `Raft.scrub`: take a snapshot, delete older snapshots, then compact the log.

        The node can restart safely after each step.
        """
        core, journal = self._core, self._journal
        await self._wait_log_applied(wait_s)  # otherwise each attempt without a leader would add a segment
        segment = journal.roll()
        index = await self._wait_log_applied(wait_s)
        if index == 0:
            return  # the node is waiting to be added, and has no data
        await make_durable()
        async with self._lock:
            self._raise_if_stopped()
            newest = await self._create()
            if min(newest, self._machine.durable_index()) >= index:
                # Wait for slightly lagging members, because the entries are much cheaper to send than a snapshot.
                await self._wait(
                    lambda: all(progress.match >= index for progress in core.progress.values()),
                    self._settings.election_timeout_max_s,
                )
                await self._worker.run(lambda: self._drop_before(newest))
                self._raise_if_stopped()
                core.compacted(index)
                await self._journal_worker.run(lambda: journal.compact(index))
                if journal.first_segment >= segment:
                    return
        raise Unavailable(
            "the old log was not dropped, because the leader's snapshot is being installed; try again"
        )

    async def _wait_log_applied(self, wait_s: float) -> int:
        """Wait until all current entries are applied or truncated by a new leader, and return the last index."""
        core = self._core
        last = max(core.log.last_index, self._journal.last_index)
        if not await self._wait(
            lambda: not self.installing and core.applied_index >= min(last, core.log.last_index), wait_s
        ):
            raise Unavailable(
                f"the old log was not dropped: entry {last} was not applied within {wait_s:g} s (leader: "
                f"{core.leader_id or 'none'}); try again when this node can reach a leader"
            )
        return min(last, core.applied_index)

    async def _wait(self, is_reached: Callable[[], bool], wait_s: float) -> bool:
        """Poll `is_reached` for up to `wait_s`, and return its final result. Raises `Stopped`."""
        deadline = self._loop.time() + wait_s
        while self._is_running() and not is_reached() and self._loop.time() < deadline:  # noqa: ASYNC110 - an event would cost every apply
            await asyncio.sleep(_POLL_INTERVAL_S)
        self._raise_if_stopped()
        return is_reached()

    def _drop_before(self, index: int) -> None:
        """Delete the snapshots older than `index`. Runs in a worker thread.

        A newer incoming snapshot is retained, because it contains nothing that was deleted from the state by `index`.
        """
        if self._receiver is not None and self._receiver.meta.index <= index:
            self._receiver.abort()
            self._receiver = None
        self._store.drop_before(index, self._receiver.meta if self._receiver else None)

    def applied(self, entries: int, log_bytes: int) -> None:
        """Count newly applied entries, and start a background snapshot if a threshold is reached."""
        self._log_entries += entries
        self._log_bytes += log_bytes
        settings, newest = self._settings, self._core.snapshot
        scale = newest.size / LARGE_BYTES if newest is not None and newest.size > LARGE_BYTES else 1
        entries_max = (
            scale if scale < _ENTRIES_SCALE_MAX else _ENTRIES_SCALE_MAX
        ) * settings.snapshot_log_entries
        if self._log_bytes < scale * settings.snapshot_log_bytes and self._log_entries < entries_max:
            return
        self._start_in_background()

    def _start_in_background(self) -> None:
        if self.background is not None or self._lock.locked() or self.installing:
            return
        if self._loop.time() >= self._not_before:
            self.background = self._loop.create_task(self._create_in_background(), name="raft-snapshot")

    async def _create_in_background(self) -> None:
        try:
            await self.create()
        except StorageFull as error:
            self._not_before = self._loop.time() + 10.0
            log.warning(
                "no space for a snapshot", extra={"event": "raft.snapshot_no_space", "reason": str(error)}
            )
        except asyncio.CancelledError:
            raise
        except Exception as error:
            self._fail(error)
        finally:
            self.background = None

    def read(self, effect: ReadSnapshot) -> None:
        """Read a chunk for a peer as soon as the snapshot bandwidth limit allows."""
        self._replace_if_rejected(effect)
        now = self._loop.time()
        self._send_at = max(self._send_at, now) + effect.bytes_max / (self._settings.snapshot_bytes_per_s_max)

        def done(data: bytes, error: BaseException | None) -> None:
            if not self._is_running():
                return
            if error is not None:
                log.warning(
                    "snapshot unreadable", extra={"event": "raft.snapshot_unreadable", "reason": str(error)}
                )
                self._core.snapshot_read_failed(effect.to, effect.meta)
            else:
                self._counters.snapshot_bytes_sent += len(data)
                self._core.snapshot_read(effect.to, effect.meta, effect.offset, data)
            self._pump()

        def read() -> None:
            if self._is_running():
                self._worker.submit(
                    lambda: self._store.read(effect.meta, effect.offset, effect.bytes_max), done
                )

        self._loop.call_at(self._send_at, read)

    def _replace_if_rejected(self, effect: ReadSnapshot) -> None:
        """Take a new snapshot if a peer starts over after receiving all of a large one, which may be damaged."""
        if effect.offset + effect.bytes_max >= effect.meta.size > LARGE_BYTES:
            self._sent_whole[effect.to] = effect.meta
        elif (
            not effect.offset and self._sent_whole.pop(effect.to, None) == effect.meta == self._core.snapshot
        ):
            self._start_in_background()

    def receive(self, effect: ReceiveSnapshot) -> None:
        """Write a chunk of the leader's snapshot."""
        if self._receive_jobs >= _RECEIVE_JOBS_MAX:
            return
        self._receive_jobs += 1
        self._counters.snapshot_bytes_received += len(effect.data)

        def done(offset: int, error: BaseException | None) -> None:
            self._receive_jobs -= 1
            if not self._is_running():
                return
            if isinstance(error, StorageFull):
                log.error("no space for the leader's snapshot", extra={"event": "raft.storage_full"})
            elif error is not None:
                self._fail(error)
            else:
                self._core.snapshot_received(effect.meta, offset)
                self._pump()

        self._worker.submit(lambda: self._write_received(effect), done)

    def _write_received(self, effect: ReceiveSnapshot) -> int:
        """Write a received chunk, and return the number of bytes stored so far. Runs in a worker thread."""
        receiver = self._receiver
        if receiver is None or receiver.meta != effect.meta:
            latest = self._store.latest()
            if latest is not None and latest.digest == effect.meta.digest:
                return effect.meta.size  # a late chunk of a file that is already complete
            if receiver is not None:
                receiver.abort()
            receiver = self._receiver = self._store.receive(effect.meta)
        return receiver.write(effect.offset, effect.data) if effect.data else receiver.offset

    def install(self, effect: InstallSnapshot) -> None:
        """Replace the state with a fully received snapshot."""
        meta = effect.meta
        self.installing = True

        def finish() -> None:
            if self._receiver is not None:
                receiver, self._receiver = self._receiver, None
                receiver.finish()
            self._machine.restore(meta.index, meta.term, self._store.chunks(meta))

        def done(_: None, error: BaseException | None) -> None:
            self.installing = False
            if not self._is_running():
                return
            if isinstance(error, SnapshotDamaged):
                log.warning("received snapshot is damaged", extra={"event": "raft.snapshot_damaged"})
                self._core.snapshot_install_failed(meta)
            elif error is not None:
                self._fail(error)
                return
            else:
                if effect.reset:
                    self._journal.reset(meta.index, meta.term)
                self._core.snapshot_installed(meta)
                log.info(
                    "snapshot installed", extra={"event": "raft.snapshot_installed", "log_index": meta.index}
                )
                self._installed(meta.index)
            self._pump()

        self._worker.submit(finish, done)
