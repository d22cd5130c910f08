"""The two stores of a replica, which are opened together and flushed in the background to the same index.

Every flush writes `history.db` and then `live.db`. A failed write is retried with the same job until it succeeds.
Meanwhile `problem` has the reason, and the coordinator accepts no starts. Ended executions stay readable in memory
until they are in the history.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
import shutil
import sqlite3
import threading
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import chain
from pathlib import Path
from typing import Any, Final, Protocol

from node.coordinator.settings import Settings
from node.coordinator.state.audit.audit_chain import AuditRow
from node.coordinator.state.cluster.moved_history import MOVED_HISTORY, UNUSED_NUMBERS
from node.coordinator.state.effects import FeatureRecord, FinishedExecution
from node.coordinator.state.executions.compensable_children import COMPENSABLE_CHILDREN
from node.coordinator.state.executions.execution import Execution
from node.coordinator.state.executions.recordings import NumberedEvent, RecordingPart, parts_of
from node.coordinator.state.number_set import NumberSet
from node.coordinator.state.old_levels import level_1
from node.coordinator.state.schema import Schema
from node.coordinator.state.state import State
from node.coordinator.state.store import tenant_history
from node.coordinator.state.store.analytics_backlog import AnalyticsBacklog, IngestionProgress
from node.coordinator.state.store.audit import AuditGap, AuditRange, ChainPosition
from node.coordinator.state.store.flush import FlushJob, ShouldSleep, due_if_asleep
from node.coordinator.state.store.history import HistoryGap, HistoryReader, HistoryStore
from node.coordinator.state.store.history_pages import HistoryPage, ImportedPage
from node.coordinator.state.store.live import LiveStore
from node.coordinator.state.store.recording_rows import RecordingsGap, RecordingsPage
from node.coordinator.state.store.recordings import RecordingLimits
from node.coordinator.state.store.retention import PLAN_REFRESH_S
from node.coordinator.state.store.retention_exemptions import ALL_EXEMPT, RetentionExemptions
from node.coordinator.state.store.sqlite import is_corruption, naming_damage, replacement_advice
from node.coordinator.state.tables import OnDiskRows, encode
from node.errors import Unavailable

log = logging.getLogger(__name__)


_BIG_BYTES: Final = 256 * 1024


class RunBlocking(Protocol):
    """Runs a function that blocks, off the event loop, one at a time, in order."""

    def __call__[T](self, work: Callable[[], T], /) -> Awaitable[T]: ...


class _Thread:
    """The production `RunBlocking`, which uses one thread."""

    def __init__(self, name: str) -> None:
        self._executor = ThreadPoolExecutor(1, thread_name_prefix=name)

    def __call__[T](self, work: Callable[[], T], /) -> Awaitable[T]:
        return asyncio.get_running_loop().run_in_executor(self._executor, work)

    def close(self) -> None:
        self._executor.shutdown(wait=True)


class Stores:
    """Manages `live.db` and `history.db`. There is one instance per data directory."""

    def __init__(
        self,
        directory: Path,
        settings: Settings,
        *,
        run_blocking: RunBlocking | None = None,
        schema: Schema,
    ) -> None:
        """Open or create the files. Raises `sqlite3.Error` or `StoreDamaged`."""
        self._directory = directory
        self._settings = settings
        self.damaged_file: Path | None = None
        """A file in which a read has found damage that does not stop the node."""
        self._threads: list[_Thread] = []
        if run_blocking is None:
            self._threads = [_Thread("store-writer"), _Thread("history-reader")]
            self._write, self._read = self._threads[0], self._threads[1]
        else:
            self._write = self._read = run_blocking  # type: ignore[assignment]
        with contextlib.ExitStack() as opened, naming_damage(directory / "history.db"):
            self._live = LiveStore(directory / "live.db", schema, level=settings.feature_level)
            opened.callback(self._live.close)
            self._history = HistoryStore(
                directory / "history.db",
                keep_s=settings.history_keep_s,
                keep_count_max=settings.history_keep_max,
                audit_keep_s=float("inf") if settings.audit_archive else settings.audit_keep_s,
                audit_keep_max=settings.audit_rows_max,
                recordings=RecordingLimits(
                    settings.recordings_execution_bytes_max,
                    settings.recordings_bytes_max,
                    settings.recordings_keep_s,
                ),
            )
            opened.callback(self._history.close)
            self._reader = HistoryReader(directory / "history.db")
            opened.pop_all()
        self._ended: list[FinishedExecution] = []
        self._audited: list[AuditRow] = []  # not in history.db yet
        self._recorded: list[FeatureRecord] = []  # not in history.db yet
        self._recorded_events: list[NumberedEvent] = []  # not in history.db yet
        self._imported: list[ImportedPage] = []  # not in history.db yet
        self._readable_from = 0  # reads wait until history.db has this log entry
        self._is_receiving = (
            False  # whether a tenant was incoming, or refused and not purged, at the last flush
        )
        self._by_id: dict[str, FinishedExecution] = {}  # waiting for history.db, or being written there
        self._plans_known: dict[bytes, float] = {}  # plan -> when its use was last written
        self._live_index = 0
        self._accepted_at_flush = 0
        self._snapshot_bytes = 0  # written so far, of the snapshot that is being taken
        self._job: FlushJob | None = None
        self._write_lock = threading.Lock()
        """The lock for all writes, taken by the writer thread or by the Raft thread that installs a snapshot."""
        self._is_copying_audit = False  # the audit gap closes in memory before the commit
        self._flushed = asyncio.Event()  # replaced by each flush that ends
        self.problem: str | None = None
        """The reason that the last write failed, or None."""
        self.low_space: str | None = None
        """The reason why the disk has too little space for further executions, or None."""
        self.should_sleep: ShouldSleep = lambda wait_s: wait_s >= settings.sleep_after_s
        self.on_asleep: Callable[[list[Execution]], None] = lambda executions: None
        """Called on the event loop with the executions that a flush has removed from memory."""
        self.exemptions: Callable[[], RetentionExemptions] = RetentionExemptions
        """Returns the retention exemptions. It is called on the event loop at each flush, so set it before
        the first.
        """
        self._children: Collection[str] = ()  # the `CompensableChildren` as of the last flush
        self.skipped: tuple[float, float] | None = None
        """The (since, until) cluster time that snapshots have skipped since startup."""
        self.flushes = 0
        self.rows_written = 0
        self.big_bytes = 0
        """The total size of the large live executions in the last flush."""
        self.history_written = 0

    def load(self) -> tuple[State, int, int]:
        """Load and return (state, applied index, term). Call this first."""
        state, self._live_index, term = self._live.load()
        self._accepted_at_flush = state.accepted
        self._note_moves(state)
        history = self._history
        if history.applied_index < self._live_index:
            # History is written first, so the node crashed while installing a snapshot, or the file was lost.
            if history.gap is None or history.gap.log_index != self._live_index:
                history.mark_gap(self._live_index, since=0.0)
            self._widen_gap(state, self._live_index)
            self._recordings_after_snapshot(state)
            history.skip_to(self._live_index, accepted=state.accepted)
        history.audit.detect_gap(ChainPosition(state.audit.number, state.audit.hash))
        return state, self._live_index, term

    async def close(self) -> None:
        """Close the files and stop the threads. Unflushed changes remain in the log."""
        await self._write(lambda: None)
        await self._read(self._reader.close)
        self.close_idle()

    def close_idle(self) -> None:
        """Close the files and stop the threads at once. No read or write may be in progress."""
        self._reader.close()
        self._live.close()
        self._history.close()
        for thread in self._threads:
            thread.close()

    # ---- history -------------------------------------------------------------------------------------------

    def add_ended(self, finished: Iterable[FinishedExecution]) -> None:
        """Queue ended executions for the next flush. They are readable immediately."""
        for ended in finished:
            self._ended.append(ended)
            self._by_id.pop(ended.execution.id, None)  # one that was retried is the newest
            self._by_id[ended.execution.id] = ended

    def add_audited(self, rows: Iterable[AuditRow]) -> None:
        """Queue audit records. They are readable after the next flush."""
        self._audited.extend(rows)

    def add_recorded(self, rows: Iterable[FeatureRecord]) -> None:
        """Queue feature records. `recorded` returns them immediately."""
        self._recorded.extend(rows)

    async def recorded(self, owner: str, *, below: int, limit: int) -> list[FeatureRecord]:
        """Return an owner's feature records before the line `below`, newest first.

        Raises `Unavailable` while the history has a gap, because any owner's records may be in it.
        """
        if self.gap is not None:
            raise Unavailable("this node is still copying its history from another voter; try again shortly")
        waiting = self._recorded if self._job is None else self._job.recorded + self._recorded
        fresh = {row.line: row for row in waiting if row.owner == owner and row.line < below}
        written = await self.read_history(lambda history: history.records(owner, below=below, limit=limit))
        lines = {row.line: row for row in written} | fresh
        return [lines[line] for line in sorted(lines, reverse=True)][:limit]

    def add_recorded_events(self, events: Iterable[NumberedEvent]) -> int:
        """Queue recorded events, and return how many wait for a flush. `recording` returns them immediately."""
        waiting = len(self._recorded_events)
        if waiting >= self._settings.moves_waiting_max or not self._settings.recordings_bytes_max:
            return waiting
        self._recorded_events += events
        return len(self._recorded_events)

    async def recording(self, number: int, *, moves: int = 0) -> list[RecordingPart]:
        """Return the parts of a recording from its first event, in order, without overlap, including unwritten ones.

        `number` is `Execution.recording`. Raises `Unavailable` if it has fewer than `moves` events and the history copy
        may add more.
        """
        if not number or not self._settings.recordings_bytes_max:
            return []
        gap, bytes_max = self.recordings_gap, self._settings.recordings_execution_bytes_max
        fresh = self._unwritten_events(number)
        parts = await self.read_history(lambda history: history.recording(number, parts_of(fresh), bytes_max))
        if gap is not None and number < gap.below and sum([part.count for part in parts]) < moves:
            raise Unavailable(
                "this node is still copying the recordings of executions from another voter; try again shortly"
            )
        return parts

    async def has_recording(self, number: int) -> bool:
        """Return whether a recording has its first event, without reading any event."""
        if not number or not self._settings.recordings_bytes_max:
            return False
        is_unwritten = any(each[1] == 0 for each in self._unwritten_events(number))
        return await self.read_history(
            lambda history: history.has_recording(number, is_unwritten=is_unwritten)
        )

    def _unwritten_events(self, number: int) -> list[NumberedEvent]:
        waiting = (
            self._recorded_events if self._job is None else self._job.recorded_events + self._recorded_events
        )
        return [each for each in waiting if each[0] == number]

    def ended_in_memory(self, execution_id: str) -> FinishedExecution | None:
        """Return an ended execution that may not be in `history.db` yet, or None."""
        return self._by_id.get(execution_id)

    def all_ended_in_memory(self) -> Iterator[FinishedExecution]:
        """Iterate over the ended executions that may not be in `history.db` yet, newest last."""
        return iter(self._by_id.values())

    async def read_history[T](self, query: Callable[[HistoryReader], T]) -> T:
        """Run a query on history.db in its thread. Raises `Unavailable` if a new tenant's rows stay unwritten."""
        if self._readable_from > self._history.applied_index:
            await self._wait_readable()
        try:
            return await self._read(lambda: query(self._reader))
        except sqlite3.DatabaseError as error:
            if is_corruption(error) and self.damaged_file is None:
                path = self.damaged_file = self._history.path.absolute()
                log.error(
                    "a file is damaged, so some ended executions cannot be read on this node",
                    extra={
                        "event": "coordinator.store_damaged",
                        "file": str(path),
                        "what_to_do": replacement_advice(path),
                    },
                )
            raise

    # ---- tenants that move -------------------------------------------------------------------------------------

    def add_imported(self, pages: Iterable[ImportedPage]) -> int:
        """Queue history from another partition, and return how many pages wait for a flush."""
        self._imported += pages
        return len(self._imported)

    def hold_reads(self, index: int) -> bool:
        """Make reads wait for a flush of the log entry `index` if imported history is unwritten, and return whether."""
        is_unwritten = bool(self._imported or (self._job is not None and self._job.imported))
        if is_unwritten:
            self._readable_from = index
        return is_unwritten

    async def _wait_readable(self) -> None:
        try:
            async with asyncio.timeout(self._settings.history_source_wait_s):
                while self._readable_from > self._history.applied_index:
                    await self.wait_flushed()
        except TimeoutError:
            raise Unavailable(
                "this node is still writing the history of a tenant that has moved; try again"
            ) from None

    async def query_history[T](self, read: Callable[..., T], *arguments: Any) -> T:
        """Run `HistoryReader.query` in the reader thread."""
        return await self.read_history(lambda reader: reader.query(read, *arguments))

    async def tenants_of(self, state: State, ids: Sequence[str]) -> dict[str, str]:
        """Return the tenant of each of a few live or ended executions. Unknown ones are omitted."""
        tenants = {}
        for id in ids:
            ended = self._by_id.get(id)
            if (x := state.executions.get(id) if ended is None else ended.execution) is not None:
                tenants[id] = x.tenant
        others = [id for id in ids if id not in tenants]
        return tenants | await self.query_history(tenant_history.tenants_of, others)

    async def change_history[T](self, work: Callable[[HistoryStore], T]) -> T:
        """Run `HistoryStore.change` in the writer thread, between two flushes."""
        return await self._write(lambda: self._exclusively(lambda: self._history.change(work)))

    def forget_written_plans(self) -> None:
        """Make later flushes write their plans again, so that unused plans can be deleted meanwhile."""
        self._plans_known.clear()

    async def delete_dead_recordings(self, state: State, up_to: int) -> None:
        """Delete the unfinished recordings, up to a number, of executions that are no longer in the state."""
        in_memory = self._recordings_in_memory(state)
        await self.change_history(
            lambda history: history.recordings.delete_dead(
                NumberSet(chain(in_memory, self._live.sleeping_recordings())), up_to=up_to
            )
        )

    # ---- the analytics backlog -----------------------------------------------------------------------------

    def track_analytics_backlog(self, *, is_new: bool) -> Path:
        """Start tracking the analytics backlog, and return the path of `history.db`.

        Call this before the first flush. `is_new` means that the analytics tables are empty.
        """
        self._exclusively(
            lambda: self._history.analytics_backlog.begin(self._history.applied_index, is_new=is_new)
        )
        return self._history.path

    @property
    def analytics_backlog(self) -> AnalyticsBacklog:
        """The executions in `history.db` that analytics has not ingested yet."""
        return self._history.analytics_backlog.backlog

    async def release_ingested(self, ingested: IngestionProgress) -> None:
        """Remove ingested executions from the backlog. Raises `sqlite3.OperationalError`."""
        await self._write(lambda: self._exclusively(lambda: self._history.release_ingested(ingested)))

    async def reingest_all(self) -> None:
        """Put the whole history into the backlog after analytics has lost data. Raises `sqlite3.OperationalError`."""
        await self._write(lambda: self.track_analytics_backlog(is_new=True))

    # ---- the gap in history -----------------------------------------------------------------------------------

    @property
    def gap(self) -> HistoryGap | None:
        """The ended executions that may be missing from `history.db`, or None."""
        return self._history.gap

    @property
    def audit_gap(self) -> AuditGap | None:
        """The audit records that are missing from `history.db`, or None."""
        return self._history.audit.gap

    @property
    def recordings_gap(self) -> RecordingsGap | None:
        """The recordings that may be missing from `history.db`, or None."""
        return self._history.recordings.gap

    @property
    def is_complete(self) -> bool:
        """Whether the executions, the audit log and the recordings are all without a gap."""
        history = self._history
        has_gap = history.gap or history.audit.gap is not None or history.recordings.gap
        return not has_gap and not self._is_copying_audit

    @property
    def history_index(self) -> int:
        """The log index up to which `history.db` has all ended executions, except for its gap."""
        return self._history.applied_index

    def all_exemptions(self) -> RetentionExemptions:
        """Return the exemptions of features, together with those of the core."""
        if self._is_receiving:
            return ALL_EXEMPT  # its legal holds may arrive after its history
        exemptions = self.exemptions()
        if not self._children and not exemptions.workflows:
            return exemptions
        return dataclasses.replace(
            exemptions, children=self._children, sleeping_workflow=self._live.sleeping_workflow
        )

    async def copy_in(self, page: HistoryPage, gap: HistoryGap, *, now: float) -> int:
        """Write a page that was copied. Raises sqlite3.OperationalError when it cannot be written."""
        exemptions = self.all_exemptions()
        return await self._write(
            lambda: self._exclusively(
                lambda: self._history.copy_in(page, gap, now=now, exemptions=exemptions)
            )
        )

    async def copy_recordings(self, page: RecordingsPage, gap: RecordingsGap) -> None:
        """Write a page that was copied. Raises sqlite3.OperationalError when it cannot be written."""
        history, live = self._history, self._live
        await self._write(
            lambda: self._exclusively(lambda: history.copy_recordings(page, gap, flushed_at=live.now()))
        )

    async def copy_audit(self, found: AuditRange) -> int:
        """Write copied audit records. Raises `Unavailable` if they do not match the chain."""
        self._is_copying_audit = True
        try:
            return await self._write(lambda: self._exclusively(lambda: self._history.copy_audit(found)))
        finally:
            self._is_copying_audit = False

    @property
    def is_being_copied(self) -> bool:
        """Whether a backup is reading the stores."""
        return bool(self._history.copies)

    async def release_audit(self, position: ChainPosition) -> bool:
        """Delete some audit rows up to a position that segments now cover. Return False if more remain.

        Nothing is deleted during a backup, because that lacks segments made after it started. Raises
        `sqlite3.OperationalError`.
        """
        history = self._history
        return await self._write(
            lambda: self._exclusively(lambda: bool(history.copies) or history.audit.release(position))
        )

    async def close_gap(self) -> None:
        """Permanently treat the history as complete."""
        await self._write(lambda: self._exclusively(self._history.close_gap))

    def _exclusively[T](self, work: Callable[[], T]) -> T:
        with self._write_lock:
            return work()

    async def wait_flushed(self) -> None:
        """Wait until the next flush has ended."""
        await self._flushed.wait()

    # ---- flushing ---------------------------------------------------------------------------------------------

    @property
    def durable_index(self) -> int:
        """The log index up to which both files are written."""
        return min(self._live_index, self._history.applied_index)

    @property
    def waiting(self) -> int:
        """The number of ended executions that wait for the next flush."""
        return len(self._ended)

    @property
    def unwritten(self) -> int:
        """The number of ended executions that are not in `history.db` yet, including those in a running flush."""
        return len(self._by_id)

    @property
    def is_flushing(self) -> bool:
        """Whether a flush is running."""
        return self._job is not None

    def offer_sleep(self, state: State, x: Execution) -> None:
        """Let the next flush move an unchanged execution out of memory, if it should sleep."""
        if self._job is None and due_if_asleep(state, x, self.should_sleep) is not None:
            state.before_change(x)

    def begin(self, state: State, index: int, term: int) -> None:
        """Start a flush of all changes up to `index`, which must be the applied index of `state`."""
        assert self._job is None, "one flush at a time"
        ended, self._ended = self._ended, []
        audited, self._audited = self._audited, []
        recorded, self._recorded = self._recorded, []
        events, self._recorded_events = self._recorded_events, []
        imported, self._imported = self._imported, []
        self._note_moves(state)
        self._children = COMPENSABLE_CHILDREN.of(state)
        self._job = FlushJob(
            state,
            index=index,
            term=term,
            ended=ended,
            accepted_before=self._accepted_at_flush,
            audited=audited,
            recorded=recorded,
            recorded_events=events,
            imported=imported,
            exemptions=self.all_exemptions(),
            should_sleep=self.should_sleep,
        )
        self._accepted_at_flush = state.accepted
        for finished in ended:
            plan, definition = finished.execution.plan, finished.definition
            name = (
                plan if definition.plan.marks is None else plan + b" marked"
            )  # a stored plan may gain `marks`
            if state.now - self._plans_known.get(name, float("-inf")) > PLAN_REFRESH_S:
                self._plans_known[name] = state.now
                self._job.plans[plan] = (encode(definition.plan), definition.payload)
        if len(self._plans_known) > 10 * self._settings.compiled_max:
            self._plans_known.clear()  # costs only one redundant write each

    async def finish(self, state: State) -> None:
        """Encode and write the flush that `begin` started. Disk errors are retried until the data is on disk."""
        job = self._job
        if job is None:
            return  # a snapshot has superseded it
        while self._job is job and not job.encode_some(state, count_max=self._settings.encode_slice):  # noqa: ASYNC110
            await asyncio.sleep(0)  # yield to the event loop between slices
        while True:
            try:
                await self._write(lambda: self._write_job(job))
            except sqlite3.OperationalError as error:
                if self.problem is None:
                    log.error(
                        "the store cannot be written; no executions are accepted until it can",
                        extra={"event": "coordinator.store_failed", "error": str(error)},
                    )
                self.problem = str(error)
                await asyncio.sleep(self._settings.store_retry_s)
                continue
            break
        if self._job is not job:
            return  # superseded by a snapshot; ended executions go with the next flush
        if self.problem is not None:
            log.info("the store can be written again", extra={"event": "coordinator.store_recovered"})
            self.problem = None
        self._job = None
        self._live_index = job.index
        for rows in state.more.values():
            if isinstance(rows, OnDiskRows):
                rows.flushed()
        if asleep := state.executions.sleeping.end_flush(job.sleeping, state.changed):
            for x in asleep:
                state.evict(x)
            self.on_asleep(asleep)
        for finished in job.ended:
            if self._by_id.get(finished.execution.id) is finished:  # else it was retried, and has ended again
                del self._by_id[finished.execution.id]
        self.flushes += 1
        self.rows_written += len(job.rows) + len(job.sleeping.rows)
        self.big_bytes = sum([len(row) for _, row in job.rows if len(row) > _BIG_BYTES])
        self.history_written += len(job.finished)
        self._flushed.set()
        self._flushed = asyncio.Event()

    def _write_job(self, job: FlushJob) -> None:
        with self._write_lock:
            if self._job is job and not job.is_written:  # already written if an earlier caller was cancelled
                with naming_damage(self._history.path):
                    self._history.write(job)
                with naming_damage(self._directory / "live.db"):
                    self._live.write(job)
                job.is_written = True
                self._measure_space()

    async def recheck_space(self) -> None:
        """Update `low_space` without a flush."""
        await self._write(lambda: self._exclusively(self._measure_space))

    def _measure_space(self) -> None:
        """Require space for the next snapshot, so that the log can be compacted, and a reserve for running work."""
        with contextlib.suppress(OSError, sqlite3.Error):
            disk = shutil.disk_usage(self._directory)
            needed = max(self._live.used_bytes() - self._snapshot_bytes, 0)
            needed += min(self._settings.disk_free_bytes_min, disk.total // 20)
            text = f"its disk has {disk.free >> 20} MiB free, and new executions need at least {needed >> 20} MiB"
            self.low_space = text if disk.free < needed else None

    # ---- snapshots --------------------------------------------------------------------------------------------

    def begin_snapshot(self) -> tuple[int, Iterator[bytes]]:
        """Return (applied index, chunks) for the current content of `live.db`."""
        index, chunks = self._live.begin_snapshot()
        return index, self._counted(chunks)

    def _counted(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        try:
            for chunk in chunks:
                yield chunk
                self._snapshot_bytes += len(chunk)
        finally:
            self._snapshot_bytes = 0

    def release_replaced(self) -> None:
        """Stop serving the states that `install` has replaced. Call this on the event loop."""
        self._live.release_replaced()

    def install(self, index: int, chunks: Iterable[bytes]) -> tuple[State, int]:
        """Replace `live.db` with the snapshot at `index`, and return its state and applied index.

        Any thread may call this, while no entry is applied and no flush starts. A running flush is abandoned, and its
        history rows go with the next one.
        """
        with self._write_lock:
            since = self._live.now()
            self._history.mark_gap(index, since=since)
            state, installed = self._live.install(chunks)
            self._widen_gap(state, installed)
            live_recordings = self._recordings_after_snapshot(state)
            self._history.skip_to(installed, accepted=state.accepted)
            self._history.audit.detect_gap(ChainPosition(state.audit.number, state.audit.hash))
            self.skipped = (since if self.skipped is None else self.skipped[0], state.now)
            self._live_index = installed
            self._accepted_at_flush = state.accepted
            job, self._job = self._job, None
            if job is not None:
                self._plans_known.clear()  # Its plans may not have been written.
                self._ended = job.ended + self._ended
                self._imported = job.imported + self._imported
                self._audited = job.audited + self._audited
                self._recorded = job.recorded + self._recorded
                self._recorded_events = job.recorded_events + self._recorded_events
            self._recorded_events = [each for each in self._recorded_events if each[0] in live_recordings]
        return state, installed

    def _note_moves(self, state: State) -> None:
        self._is_receiving = state.tenant_homes.has_unopened()
        self._history.count_limit.unused = tuple(UNUSED_NUMBERS.of(state).values())

    def _widen_gap(self, state: State, index: int) -> None:
        """Copy the whole history if a snapshot has skipped the arrival of a tenant, whose rows can have any age."""
        gap = self._history.gap
        self._note_moves(state)
        if gap is not None and any(
            row.written_at >= gap.since > 0 for row in MOVED_HISTORY.of(state).values()
        ):
            self._history.mark_gap(index, since=0.0)

    def _recordings_in_memory(self, state: State) -> list[int]:
        ended = [each.execution for each in list(self._by_id.values())]
        return [x.recording for x in chain(state.executions.awake.values(), ended)]

    def _recordings_after_snapshot(self, state: State) -> NumberSet:
        """Clean up recordings after a snapshot. Return those whose executions are live or wait for a flush."""
        live_recordings = NumberSet(
            chain(self._recordings_in_memory(state), self._live.sleeping_recordings())
        )
        self._history.recordings_after_snapshot(
            accepted=state.accepted,
            live_recordings=live_recordings if not level_1.applies(state) else None,
        )
        return live_recordings

    def stats(self) -> dict[str, Any]:
        """Return the gauges for the status page."""
        recordings, gap = self._history.recordings.stats, self.recordings_gap
        return {
            "durable_index": self.durable_index,
            "flushes": self.flushes,
            "rows_written": self.rows_written,
            "history_written": self.history_written,
            "history_waiting": len(self._by_id),
            "history_complete": self.is_complete,
            "history_copy_below": self.gap.below if self.gap is not None else 0,
            "recordings_bytes": recordings.bytes,
            "recordings_cut_total": recordings.cut,
            "recordings_dropped_total": recordings.dropped,
            "recordings_copy_below": gap.below if gap is not None else 0,
            "problem": self.problem,
        }
