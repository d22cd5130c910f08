"""Keeps a node's analytics tables up to date.

The manager sends jobs to the ingester process, and reports to the history which executions were ingested. On a node
where no executions end, the ingester only runs briefly every few hours.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import shutil
import sqlite3
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, get_args

import msgspec

from node.api.shared.analytics_query import DataGap
from node.coordinator.coordinator import Coordinator
from node.coordinator.state.cluster.moved_history import MOVED_HISTORY
from node.coordinator.state.store.sqlite import StoreDamaged
from node.errors import ThaiyyalError, Unavailable
from node.errors.serialization import deserialize_error
from node.features.analytics import limits
from node.features.analytics.process.messages import INGESTER, IngesterRequest
from node.features.analytics.process.supervisor import IDLE_S, AnalyticsProcess, work_folder
from node.features.analytics.store import jobs
from node.features.analytics.store.catalog import PartCatalog
from node.features.analytics.store.jobs import IngesterContext, IngesterJob, IngesterResult
from node.features.analytics.store.parts import CATALOG_FILE, WORK_FOLDER, tenant_folder
from node.system.beat import until_beat
from thaiyyal._backoff import Backoff

log = logging.getLogger(__name__)


INGEST_EVERY_S: Final = 10.0
"""How long ended executions are batched before ingestion, unless a query needs them sooner.

The delay is at most a quarter of `history_keep_s`.
"""
START_AFTER_S: Final = 60.0
"""The batching delay while the ingester, which takes a second to start, is not running.

It no longer applies once `START_AT_EXECUTIONS` executions are waiting.
"""
START_AT_EXECUTIONS: Final = 5000
MAINTENANCE_EVERY_S: Final = 6 * 3600.0
"""The interval between maintenance jobs. Maintenance also runs after each ingested batch."""
LOW_PRIORITY_LAG_S_MAX: Final = 30.0
"""The ingester yields the CPU to the node only while it lags less than this, so that a busy node cannot starve it."""
REPLACE_AFTER_S: Final = 30.0
"""The minimum interval between two replacements of an ingester that has loaded DuckDB."""
JOB_S_MAX: Final = 300.0
"""An ingester that takes longer than this for one job is considered stuck, and is killed."""
_INGESTER_BYTES_MAX: Final = 2 * limits.query_memory_bytes_max
_RETRY_S: Final = 3.0
_RETRY_S_MAX: Final = 300.0


class IngestionManager:
    """Controls the ingester process of a node that stores the history. Runs one job at a time."""

    def __init__(self, folder: Path, cluster_id: str, coordinator: Coordinator) -> None:
        """Create the manager, which must happen before the first flush. Raises sqlite3.Error."""
        self.folder = folder
        self._cluster_id = cluster_id
        self._coordinator = coordinator
        self._stores = coordinator.stores
        self.ingester = AnalyticsProcess(INGESTER, folder, memory_bytes_max=_INGESTER_BYTES_MAX)
        self._job_lock = asyncio.Lock()
        self._wakeup = asyncio.Event()
        self._is_requested = False
        self._ingest_attempted = asyncio.Event()  # Replaced after each attempt.
        self._reader_start_times: list[float] = []  # One entry for each read in progress.
        self._has_duckdb = False
        self._replaced_at = time.monotonic()
        self.bytes = 0
        self.ingested_total = 0
        self.problem = ""
        """The error message of the last job, if it failed."""
        self.copy_request = 0
        known, needs_repair = self._inspect_catalog()
        self.is_open = (known == cluster_id and not needs_repair) or not (folder / CATALOG_FILE).exists()
        """Whether the catalog may be read. If False, the ingester has to rebuild it first."""
        self._maintenance_at = time.monotonic() + (
            MAINTENANCE_EVERY_S if self.is_open and not known else START_AFTER_S
        )
        self._history = self._stores.track_analytics_backlog(is_new=known != cluster_id).absolute()
        self._history_until = coordinator.state.now
        shutil.rmtree(folder / WORK_FOLDER, ignore_errors=True)

    def _inspect_catalog(self) -> tuple[str, bool]:
        """Return the catalog's cluster ID, and whether it has removed facts that may have to be restored."""
        try:
            with PartCatalog.read(self.folder) as catalog:
                self.bytes = catalog.size()
                return catalog.cluster_id(), bool(catalog.unchecked_removals())
        except sqlite3.Error:
            return "", False

    async def run(self) -> None:
        """Ingest executions and maintain the parts until cancelled."""
        loop = asyncio.get_running_loop()
        waits_since, backoff = math.inf, Backoff(_RETRY_S, _RETRY_S_MAX)
        while True:
            await until_beat(unless=self._wakeup)
            self._wakeup.clear()
            is_requested, self._is_requested = self._is_requested, False
            if self._stores.analytics_backlog or not self.is_open:
                waits_since = min(waits_since, loop.time())
            if not (is_requested or self._is_due(loop.time() - waits_since)):
                await self._stop_if_idle(loop.time())
                continue
            try:
                await self._drain_backlog()
                waits_since = math.inf
                backoff.reset()
            except (ThaiyyalError, sqlite3.Error) as error:
                about = {"event": "analytics.failed", "error": str(error)}
                log.warning("cannot update the analytics tables; retrying later", extra=about)
                self._notify_waiters()
                await asyncio.sleep(backoff.advance())

    def _is_due(self, waited_s: float) -> bool:
        settings, backlog = self._coordinator.settings, self._stores.analytics_backlog
        is_worth_it = (
            self.ingester.pid is not None or backlog.executions >= START_AT_EXECUTIONS or backlog.older_below
        )
        wait_s = min(INGEST_EVERY_S if is_worth_it else START_AFTER_S, settings.history_keep_s / 4)
        is_crowded = backlog.executions > settings.history_keep_max // 4
        return waited_s >= wait_s or is_crowded or time.monotonic() >= self._maintenance_at

    async def _stop_if_idle(self, now: float) -> None:
        if (
            self.ingester.pid is not None
            and self.ingester.used_at < now - IDLE_S
            and not self._job_lock.locked()
        ):
            async with self._job_lock:
                await self.ingester.stop()

    async def _drain_backlog(self) -> None:
        """Ingest until the backlog is small. Under load it never becomes empty."""
        has_more = True
        while has_more:
            try:
                await self.ingest_batch()
            except ThaiyyalError:
                await self.run_job(jobs.MaintainParts())  # This may free space on a full disk.
                raise
            self._notify_waiters()
            backlog = self._stores.analytics_backlog
            has_more = await self.run_job(jobs.MaintainParts())
            if not has_more:
                await self._free_duckdb()
            has_more = has_more or backlog.older_below > 0 or backlog.executions > 10_000

    async def _free_duckdb(self) -> None:
        """Replace an ingester that has loaded DuckDB, for example to merge parts, with a much smaller new one."""
        if self._has_duckdb and time.monotonic() >= self._replaced_at + REPLACE_AFTER_S:
            async with self._job_lock:
                self._has_duckdb, self._replaced_at = False, time.monotonic()
                await self.ingester.stop()
                await self.ingester.prepare()

    def _notify_waiters(self) -> None:
        self._ingest_attempted.set()
        self._ingest_attempted = asyncio.Event()

    async def ingest_batch(self) -> None:
        """Ingest one batch from the history. Raises ThaiyyalError or sqlite3.Error."""
        # A batch's backlog entries are released before the next batch is selected.
        async with self._job_lock:
            backlog = self._stores.analytics_backlog
            if backlog or not self.is_open:
                done = await self._run_job(jobs.IngestBatch(backlog.older_below, backlog.lost))
                await self._stores.release_ingested(done.value)
                self.ingested_total += done.value.executions
                await self._rescan_if_requested(done)

    async def run_job[T](self, job: IngesterJob[T]) -> T:
        """Run a job in the ingester and return its result. Raises ThaiyyalError or sqlite3.Error."""
        async with self._job_lock:
            done = await self._run_job(job)
            await self._rescan_if_requested(done)
        return done.value

    async def _rescan_if_requested(self, done: IngesterResult[Any]) -> None:
        if done.wants_history:
            await self._stores.reingest_all()
            await self._run_job(jobs.RecordRecovery(has_looked=True))
            self._request_ingest()

    async def _run_job[T](self, job: IngesterJob[T]) -> IngesterResult[T]:
        settings = self._coordinator.settings
        context = IngesterContext(
            self._cluster_id,
            str(self._history),
            self._coordinator.cluster_clock.now(),
            settings.analytics_keep_s,
            settings.analytics_bytes_max,
            min(self._reader_start_times, default=time.time()),
            self._history_until,
            self._departed(),
        )
        is_lagging = self._stores.analytics_backlog.since < context.now - LOW_PRIORITY_LAG_S_MAX
        # A starved merge would hold its memory, and block ingestion, for minutes.
        is_urgent = is_lagging or isinstance(job, jobs.MaintainParts)
        try:
            async with work_folder(self.folder) as work:
                request = IngesterRequest(job, context, str(work), is_urgent)  # type: ignore[arg-type]
                result = await self.ingester.run_job(request, JOB_S_MAX)
            if result.failure is not None:
                await self.ingester.stop()  # Its database may be unusable now.
                raise deserialize_error(result.failure)
        except ThaiyyalError as error:
            if not isinstance(error, StoreDamaged) or not isinstance(job, jobs.AdoptPart):
                self.problem = error.message
            raise
        [kind] = get_args(type(job).__orig_bases__[0])  # type: ignore[attr-defined]
        done: IngesterResult[T] = msgspec.msgpack.decode(result.value, type=IngesterResult[kind])  # type: ignore[valid-type]
        self.problem, self.is_open, self.bytes, self.copy_request = "", True, done.bytes, done.copy_request
        self._has_duckdb = done.has_duckdb
        self._maintenance_at = time.monotonic() + (
            INGEST_EVERY_S if done.has_retired else MAINTENANCE_EVERY_S
        )
        for message in done.log_messages:
            level = logging.WARNING if message.is_warning else logging.INFO
            log.log(level, "%s", message.text, extra={"event": message.event, **message.fields})
        return done

    def _departed(self) -> dict[str, jobs.DepartedTenant]:
        state = self._coordinator.state
        homes = state.tenant_homes
        return {
            tenant: jobs.DepartedTenant(
                row.purged_in, row.purged_up_to, tenant in homes and homes[tenant].epoch == row.purged_in
            )
            for tenant, row in MOVED_HISTORY.of(state).items()
            if row.purged_in
        }

    async def erase_departed(self) -> None:
        """Delete the rows and files of tenants that have left. Raises ThaiyyalError or sqlite3.Error."""
        folders = [self.folder / tenant_folder(tenant) for tenant in self._departed()]
        async with self._job_lock:  # A running job may write the first files of such a tenant.
            has_files = any(folder.exists() for folder in folders)
        if has_files:
            await self.run_job(jobs.PurgeRetiredFiles(compacts=True))

    def _request_ingest(self) -> None:
        self._is_requested = True
        self._wakeup.set()

    async def catch_up(self) -> None:
        """Wait until the executions now in history.db are ingested, up to one batch, or until that fails."""
        before = self.ingested_total + self._stores.analytics_backlog.executions
        for _ in range(2):  # A batch that is already running may have started too early.
            backlog = self._stores.analytics_backlog
            if (
                self.is_open
                and not backlog.older_below
                and (not backlog.executions or self.ingested_total >= before)
            ):
                return
            self._request_ingest()
            await self._ingest_attempted.wait()

    @contextlib.contextmanager
    def reading(self) -> Iterator[None]:
        """Prevent the deletion of any file that the catalog lists while the block runs."""
        started_at = time.time()
        self._reader_start_times.append(started_at)
        try:
            yield
        finally:
            self._reader_start_times.remove(started_at)

    async def read[T](self, read_catalog: Callable[[PartCatalog], T]) -> T:
        """Call a function with the catalog in a thread, and return its result. Raises Unavailable."""

        def read() -> T:
            with PartCatalog.read(self.folder) as catalog:
                return read_catalog(catalog)

        try:
            if self.is_open:
                return await asyncio.to_thread(read)
        except sqlite3.Error as error:
            await self.request_catalog_check(error)
        raise Unavailable("the analytics catalog is being rebuilt; try again in a moment")

    async def request_catalog_check(self, error: Exception) -> None:
        """Restart the ingester if the error suggests a damaged catalog. A new ingester checks the catalog first."""
        if not isinstance(error, sqlite3.OperationalError) and self.is_open:
            self.is_open = False
            async with self._job_lock:
                await self.ingester.stop()
            self._request_ingest()

    def complete_until(self, applied_until: float) -> float:
        """Return the time up to which all ended executions have been ingested.

        Every execution that ended by `applied_until` has been applied on this node.
        """
        first = next((each for each in self._stores.all_ended_in_memory() if not each.replaced_at), None)
        unwritten = math.inf if first is None else first.execution.finished_at
        waiting = min(unwritten, self._stores.analytics_backlog.since)
        return min(applied_until, waiting - 0.001)

    def gaps(self) -> list[DataGap]:
        """Return the gaps that the catalog does not list."""
        backlog, gap = self._stores.analytics_backlog, self._stores.gap
        gaps = [DataGap(0.0, backlog.older_until, "taking_over")] if backlog.older_below else []
        gaps += [DataGap(*backlog.lost, "not_taken")] if backlog.lost else []
        return gaps + (
            [DataGap(gap.since, self._coordinator.state.now, "copying")] if gap is not None else []
        )

    async def scrub(self) -> None:
        """Remove from all files the facts of executions that were encrypted after ingestion. Raises ThaiyyalError."""
        if not await self.read(lambda catalog: catalog.has_facts()):
            return
        try:
            before = self.ingested_total + self._stores.analytics_backlog.executions
            while self._stores.analytics_backlog.executions and self.ingested_total < before:
                await self.ingest_batch()
            await self.run_job(jobs.PurgeRetiredFiles())
        except sqlite3.Error as error:
            raise Unavailable(f"history.db could not be written: {error}; check the disk") from error

    async def close(self) -> None:
        """Stop the ingester."""
        await self.ingester.stop()
