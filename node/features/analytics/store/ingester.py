"""The ingester, which is the only writer of a node's catalog and parts.

It runs in a child process whose working directory is the analytics folder.
"""

from __future__ import annotations

import contextlib
import math
import shutil
import sqlite3
from pathlib import Path
from typing import Any

from node.api.shared.analytics_query import DataGap
from node.coordinator.state.store.sqlite import StoreDamaged
from node.features.analytics.process.engine import Connection, connect, duckdb_error, spill_into
from node.features.analytics.schema import TABLES, day_of
from node.features.analytics.store import jobs
from node.features.analytics.store.catalog import WANTS_COPIES, WANTS_HISTORY, WritablePartCatalog
from node.features.analytics.store.coverage import merge_coverage
from node.features.analytics.store.fact_updates import suspend_unchecked_removals
from node.features.analytics.store.ingestion import adopt_part, ingest_batch
from node.features.analytics.store.jobs import (
    AnyIngesterJob,
    IngesterContext,
    IngesterLogMessage,
    IngesterResult,
)
from node.features.analytics.store.maintenance import delete_orphan_files, delete_retired, maintain_parts
from node.features.analytics.store.moved_tenants import delete_departed
from node.features.analytics.store.part_store import PartStore
from node.features.analytics.store.part_writer import rewrite_parts, summarize_executions_file
from node.features.analytics.store.parts import (
    CATALOG_FILE,
    QUARANTINE_FOLDER,
    TABLES_FOLDER,
    WORK_FOLDER,
    PartFile,
    TablePart,
    tenant_folder,
)
from node.system.disk import sha256_of

_RECOVERY_FOLDER = Path("found")
"""The folder where the files of a lost catalog wait to be added again."""


class AnalyticsIngester:
    """Runs ingester jobs.

    A job can raise OSError, sqlite3.Error, duckdb.Error or StoreDamaged. Data that was valid before stays valid.
    """

    def __init__(self) -> None:
        self._catalog: WritablePartCatalog | None = None
        self._connection: Connection | None = None

    def _connect(self) -> Connection:
        if self._connection is None:
            self._connection = connect()
            spill_into(self._connection, WORK_FOLDER)
        return self._connection

    def close(self) -> None:
        """Close DuckDB and the catalog."""
        if self._connection is not None:
            self._connection.close()
        if self._catalog is not None:
            self._catalog.connection.close()

    def run_job(self, job: AnyIngesterJob, context: IngesterContext, work: Path) -> IngesterResult[Any]:
        """Run a job, using the empty folder `work` for temporary files."""
        store = self._open_store(context, work)
        catalog = store.catalog
        try:
            value = _dispatch(store, job)
        except duckdb_error():
            if store.verify(catalog.parts()):
                raise
            value = _dispatch(store, job)  # Retry now that the damaged part is quarantined.
        delete_retired(store, context.unread_before)
        wants = bool(catalog.value(WANTS_HISTORY)), int(catalog.value(WANTS_COPIES))
        return IngesterResult(
            value,
            store.log_messages,
            catalog.size(),
            bool(catalog.retired()),
            *wants,
            has_duckdb=self._connection is not None,
        )

    def _open_store(self, context: IngesterContext, work: Path) -> PartStore:
        if self._catalog is not None:
            return PartStore(self._catalog, self._connect, context, work)
        log_messages: list[IngesterLogMessage] = []
        store = PartStore(_open_catalog(context.cluster_id, log_messages), self._connect, context, work)
        store.log_messages = log_messages
        try:
            delete_orphan_files(store)
            _recover_parts(store)
            if store.catalog.cluster_id() != context.cluster_id:
                _switch_cluster(store)
            try:
                suspend_unchecked_removals(store)
            except duckdb_error():
                if store.verify(store.catalog.parts()):
                    raise
                suspend_unchecked_removals(store)  # The damaged part has been quarantined.
        except BaseException:
            store.catalog.connection.close()
            raise
        self._catalog = store.catalog
        return store


def _dispatch(store: PartStore, job: AnyIngesterJob) -> object:
    delete_departed(store)
    match job:
        case jobs.IngestBatch():
            ingested = ingest_batch(store, job)
            if ingested.older_below == 0:
                store.record_repairs()
            return ingested
        case jobs.MaintainParts():
            return maintain_parts(store)
        case jobs.AdoptPart():
            return adopt_part(store, job)
        case jobs.VerifyParts(names):
            store.verify([part for name in names for part in store.catalog.parts_where("name = ?", name)])
        case jobs.RetainLogs(ids):
            store.replace_parts(
                [part for part in store.catalog.parts_where("log <> ''") if part.log not in ids], []
            )
        case jobs.RecordRecovery():
            _record_recovery(store, job)
        case jobs.PurgeRetiredFiles():
            delete_retired(store, math.inf)
            shutil.rmtree(QUARANTINE_FOLDER, ignore_errors=True)
            if job.compacts:
                for tenant in store.context.departed:
                    with contextlib.suppress(OSError):  # The tenant may have returned.
                        tenant_folder(tenant).rmdir()
                store.catalog.connection.executescript("VACUUM; PRAGMA wal_checkpoint(TRUNCATE)")
    return None


def _record_recovery(store: PartStore, job: jobs.RecordRecovery) -> None:
    catalog = store.catalog
    if job.has_looked:
        catalog.put(WANTS_HISTORY, 0)
    if job.compared is None or job.copy_request != catalog.value(WANTS_COPIES):
        return
    store.record_repairs()
    with catalog.transaction():
        own = catalog.coverage(store.context.now, store.context.keep_s)
        found = merge_coverage(own, job.compared)
        delete = "DELETE FROM gaps WHERE (since, until, why) = (?, ?, ?)"
        closed = [(gap.since, gap.until, gap.why) for gap in own.gaps if gap not in found.gaps]
        catalog.connection.executemany(delete, closed)
        for gap in [gap for gap in found.gaps if gap not in own.gaps]:
            catalog.add_gap(gap)
        catalog.extend_coverage(found.since)
        catalog.put(WANTS_COPIES, 0)


def _open_catalog(cluster_id: str, log_messages: list[IngesterLogMessage]) -> WritablePartCatalog:
    """Open the catalog. If it is damaged, create a new one and stage the existing files for recovery."""
    catalog = None
    try:
        catalog = WritablePartCatalog(Path())
        if catalog.connection.execute("PRAGMA quick_check").fetchone()[0] != "ok":
            raise sqlite3.DatabaseError
        known = catalog.cluster_id()
        catalog.parts()
    except sqlite3.OperationalError:
        if catalog is not None:
            catalog.connection.close()
        raise
    except (sqlite3.DatabaseError, StoreDamaged, ValueError) as error:
        if "has format" in str(error):
            raise
        known = "damaged"
        log_messages.append(
            IngesterLogMessage(
                "analytics.damaged", "the analytics catalog is damaged; rebuilding it", is_warning=True
            )
        )
    if catalog is not None and known not in ("", "damaged"):
        return catalog
    if catalog is not None:
        catalog.connection.close()
    if TABLES_FOLDER.exists():
        _RECOVERY_FOLDER.mkdir(exist_ok=True)
        for path in TABLES_FOLDER.glob("*/*/*.parquet"):
            path.rename(_RECOVERY_FOLDER / path.name)
    for end in ("-wal", "-shm", ""):
        Path(f"{CATALOG_FILE}{end}").unlink(missing_ok=True)
    catalog = WritablePartCatalog(Path())
    with catalog.transaction():
        catalog.put("cluster", cluster_id)
        catalog.put(WANTS_HISTORY, bool(known) or _RECOVERY_FOLDER.exists())
        catalog.request_copies()
    return catalog


def _switch_cluster(store: PartStore) -> None:
    """Adopt the new cluster ID after `recover` or a restore.

    Executions that ended after the restored history are removed. They never happened in this cluster, and their numbers
    will be reused.
    """
    until = store.context.history_until + 1e-6
    for part in store.catalog.parts_where("until > ? AND log = ''", until):
        if store.verify([part]):
            remaining = rewrite_parts(
                store.connection, store.work, [part], without=f"epoch(ended_at) > {until!r}"
            )
            store.replace_parts([part], [remaining])
    store.catalog.put("cluster", store.context.cluster_id)


def _recover_parts(store: PartStore) -> None:
    """Add the files of a lost catalog to the new one.

    The newest come first: if two files have the same executions, the newer one has the required deletions applied.
    """
    found = sorted(_RECOVERY_FOLDER.glob("*.executions.parquet"), key=lambda path: -path.stat().st_mtime_ns)
    for path in found:
        try:
            part = _rebuild_part(store, path.name.partition(".")[0])
            if part is not None:
                adopt_part(store, jobs.AdoptPart(part, str(_RECOVERY_FOLDER)))
        except duckdb_error(), StoreDamaged:
            with store.catalog.transaction():
                store.catalog.add_gap(DataGap(0.0, path.stat().st_mtime, "not_taken"))
    shutil.rmtree(_RECOVERY_FOLDER, ignore_errors=True)


def _rebuild_part(store: PartStore, name: str) -> TablePart | None:
    """Reconstruct a part's metadata from its files.

    Return None if a file is missing, or if the part is an imported log, which is copied from another voter instead.
    """
    files, connection = [], store.connection
    for table in TABLES:
        path = _RECOVERY_FOLDER / f"{name}.{table.name}.parquet"
        if path.exists():
            [(rows,)] = connection.execute("SELECT count(*) FROM read_parquet(?)", [str(path)]).fetchall()
            columns = len(connection.execute("DESCRIBE FROM read_parquet(?)", [str(path)]).fetchall())
            files.append(PartFile(table.name, rows, path.stat().st_size, sha256_of(path), columns))  # type: ignore[arg-type]
    path = _RECOVERY_FOLDER / f"{name}.executions.parquet"
    select = "SELECT bool_or(kind = 'imported'), sum(attempts) FROM read_parquet(?)"
    [(is_imported, attempts)] = connection.execute(select, [str(path)]).fetchall()
    if is_imported or attempts != sum(file.rows for file in files if file.table == "steps"):
        return None
    numbers, _, tenant, since, until = summarize_executions_file(connection, path)
    return TablePart(name, tenant, day_of(since), since, until, sum(numbers), tuple(files))
