"""`history.db`, which stores ended executions with searchable columns, the audit log, and recordings.

The file is not part of snapshots. It is written before `live.db` by the same thread, and read by another thread with
its own connection. Writing the same rows again, as a log replay does, changes nothing.

A replica that installed a snapshot has a *gap*: the executions that ended in log entries that it never saw. The gap is
saved before the snapshot takes effect, and is filled page by page from a node with a complete history
(`history_copy.py`). Each page is committed together with the new position.
"""

from __future__ import annotations

import itertools
import json
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple
from weakref import WeakSet

from msgspec import Struct
from msgspec.structs import astuple

from node.authorization.caller import DEFAULT_TENANT
from node.authorization.tenants import key_of, name_of
from node.coordinator.state.effects import FeatureRecord
from node.coordinator.state.executions.recordings import RecordingPart
from node.coordinator.state.executions.sleep import BUSINESS_KEY_TAG
from node.coordinator.state.number_set import NumberSet
from node.coordinator.state.store import analytics_backlog, audit, recording_rows, records, rewritten
from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.history_pages import HistoryPage, HistoryPlan, HistoryRow
from node.coordinator.state.store.recording_rows import RecordingsGap, RecordingsPage
from node.coordinator.state.store.recordings import RecordingLimits, RecordingStore
from node.coordinator.state.store.retention import CountLimit, HistoryRetention
from node.coordinator.state.store.retention_exemptions import NO_EXEMPTIONS, RetentionExemptions
from node.coordinator.state.store.sqlite import insert_rows, open_database, open_reader
from node.coordinator.state.store.text_search import folded, has_text

_FORMAT: Final = 2  # format 1 had no gap and was always complete
_FORMATS_READ: Final = (1, 2)
_COLUMNS: Final = """number INTEGER PRIMARY KEY, id TEXT NOT NULL, status TEXT NOT NULL, workflow_id TEXT NOT NULL,
  created_at REAL NOT NULL, started_at REAL NOT NULL, finished_at REAL NOT NULL, tags TEXT, error TEXT,
  steps_total INTEGER NOT NULL, steps_done INTEGER NOT NULL, plan BLOB NOT NULL, record BLOB NOT NULL"""
_SCHEMA: Final = f"""
CREATE TABLE IF NOT EXISTS meta (one INTEGER PRIMARY KEY CHECK (one = 1), applied_index INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS gap (one INTEGER PRIMARY KEY CHECK (one = 1), log_index INTEGER NOT NULL,
  since REAL NOT NULL, below INTEGER NOT NULL);
CREATE TABLE IF NOT EXISTS executions ({_COLUMNS}, UNIQUE (id));
CREATE INDEX IF NOT EXISTS by_status ON executions (status, number) WHERE status <> 'completed';
CREATE INDEX IF NOT EXISTS by_workflow ON executions (workflow_id, number) WHERE workflow_id <> '';
CREATE TABLE IF NOT EXISTS tags (tag TEXT, number INTEGER, PRIMARY KEY (tag, number)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS plans (hash BLOB PRIMARY KEY, control BLOB NOT NULL, payload BLOB NOT NULL,
  last_used REAL NOT NULL);
DROP TABLE IF EXISTS replaced; CREATE TABLE replaced ({_COLUMNS});
{records.SCHEMA}
{recording_rows.SCHEMA}
{rewritten.SCHEMA}
{analytics_backlog.SCHEMA}
{audit.SCHEMA}"""
_SUMMARY: Final = (
    "executions.number, id, workflow_id, status, created_at, started_at, finished_at, tags, error, steps_total, "
    "steps_done"
)
RETENTION_ROWS_PER_FLUSH: Final = 2000
"""The rows that retention checks per flush (about 5 ms), or twice the number added, so that it always keeps up."""

_ROW_BYTES: Final = 200  # of a row without its record
NUMBER_MAX: Final = (1 << 63) - 1  # the largest SQLite integer
_UNBOUNDED: Final = RecordingLimits(NUMBER_MAX, NUMBER_MAX, float("inf"))


_decode_tags: Final = json.JSONDecoder().decode
SEARCHED_ROWS_MAX: Final = 20_000
"""The maximum rows that a search scans without an index. A text search takes about 100 ms of the history thread."""


_TAGGED: Final = "tags CROSS JOIN executions ON executions.number = tags.number"
"""A join that forces SQLite to follow the tag index, so that it reads only the rows of the requested page."""
IS_DEFAULT_TENANT: Final = f"(instr(workflow_id, '/') = 0 OR workflow_id LIKE '{DEFAULT_TENANT}/%')"
_PUT_PLAN: Final = """
INSERT INTO plans VALUES (?, ?, ?, ?) ON CONFLICT (hash) DO UPDATE SET last_used = max(last_used, excluded.last_used),
    control = CASE WHEN length(excluded.control) > length(control) THEN excluded.control ELSE control END
"""
"""Upserts a plan. The longer control plan wins, as one from release 0.1.0 may have gained classifications."""


class HistoryFilter(NamedTuple):
    """A filter for listing executions. None matches all.

    `text` is a substring of the id, workflow, business key, error or tags.
    """

    status: str | None = None
    workflow_id: str | None = None
    tag: tuple[str, str] | None = None
    text: str | None = None
    since: float | None = None  # compared with the time of acceptance
    until: float | None = None
    tenant: str | None = None
    is_visible: Callable[[str], bool] | None = None  # whether the caller may see a workflow
    business_keys: Sequence[str] = ()  # the stored forms of one business key
    step_type: str | None = None  # a type of step that the plan has; history.db may return others too


class HistoryGap(Struct, frozen=True):
    """The executions that may be missing from the history.

    They ended by log entry `log_index`, at cluster time `since` or later, and have numbers less than `below`. Copying
    lowers `below`.
    """

    log_index: int
    since: float
    below: int


def tag_text(key: str, value: str) -> str:
    """Return the indexed form of a tag."""
    return f"{key}\x1f{value}"


def tags_of(tags: dict[str, str] | None, workflow_id: str) -> list[str]:
    """Return a row's index terms: its tags, and its tenant unless that is the default one."""
    found = [tag_text(*tag) for tag in (tags or {}).items()]
    tenant, _ = name_of(workflow_id)
    return found if tenant == DEFAULT_TENANT else [*found, tenant_tag(tenant)]


def visible_tags(column: str | None) -> dict[str, str]:
    """Return the tags that a user gave, from the `tags` column."""
    tags: dict[str, str] = json.loads(column) if column else {}
    tags.pop(BUSINESS_KEY_TAG, None)
    return tags


def tenant_tag(tenant: str) -> str:
    return tag_text("", tenant)  # user tags never have an empty name


class HistoryStore:
    """Writes `history.db`. Only one thread may use it at a time."""

    def __init__(
        self,
        path: Path,
        *,
        keep_s: float,
        keep_count_max: int,
        audit_keep_s: float = float("inf"),
        audit_keep_max: int = NUMBER_MAX,
        recordings: RecordingLimits = _UNBOUNDED,
    ) -> None:
        self.path = path
        self._keep_s = keep_s
        self.count_limit = CountLimit(keep_count_max)
        self._connection = open_database(path, _SCHEMA, version=_FORMAT, reads=_FORMATS_READ)
        found = self._connection.execute("SELECT applied_index FROM meta").fetchone()
        self.applied_index: int = found[0] if found else 0
        row = self._connection.execute("SELECT log_index, since, below FROM gap").fetchone()
        self.gap: HistoryGap | None = HistoryGap(*row) if row else None
        self.copies: WeakSet[object] = WeakSet()  # weak: a cancelled caller never closes its copy
        """The copies in progress.

        While there are any, the table `replaced` retains the old rows of executions that were retried and ended again,
        because a copy at an earlier index needs them.
        """
        self.analytics_backlog = analytics_backlog.AnalyticsBacklogStore(self._connection)
        self.recordings = RecordingStore(self._connection, recordings)
        self._retention = HistoryRetention(
            self._connection,
            tags_of,
            self.analytics_backlog,
            self.recordings,
            keep_s=keep_s,
            count_limit=self.count_limit,
        )
        self.audit = audit.AuditStore(self._connection, keep_s=audit_keep_s, keep_count_max=audit_keep_max)

    def close(self) -> None:
        """Close the file."""
        self._connection.close()

    def write(self, job: FlushJob) -> None:
        """Write a flush job atomically. Raises `sqlite3.Error`."""
        connection = self._connection
        copies = bool(self.copies)
        connection.execute("BEGIN IMMEDIATE")
        try:
            if copies:
                connection.executemany(
                    "INSERT OR IGNORE INTO replaced SELECT * FROM executions WHERE id = ? AND number < ?",
                    [(row.id, row.number) for row in job.finished],
                )
            else:
                connection.execute("DELETE FROM replaced")
            self._write_imported(job)
            rows = rewritten.to_flush(connection, job, retains_replaced=copies)
            insert_rows(
                connection,
                "INSERT OR REPLACE INTO executions VALUES {}",
                [
                    (
                        row.number,
                        row.id,
                        row.status,
                        row.workflow_id,
                        row.created_at,
                        row.started_at,
                        row.finished_at,
                        json.dumps(row.tags) if row.tags else None,
                        row.error,
                        row.steps_total,
                        row.steps_done,
                        row.plan,
                        row.record,
                    )
                    for row in rows
                ],
                blob=-1,
            )
            tags = [(tag, row.number) for row in job.finished for tag in tags_of(row.tags, row.workflow_id)]
            insert_rows(connection, "INSERT OR IGNORE INTO tags VALUES {}", tags, blob=None)
            connection.executemany(
                _PUT_PLAN,
                [(plan, control, payload, job.now) for plan, (control, payload) in job.plans.items()],
            )
            records.write(connection, job.recorded)
            self.recordings.write(job.recorded_events, job.ended)
            self.recordings.block_after_reencryption(
                rewritten.recordings_outdated(connection, job, rows), now=job.now
            )
            self.analytics_backlog.note(
                [row.number for row in job.finished],
                [job.now if each.replaced_at else each.execution.finished_at for each in job.ended],
            )
            count_max = max(RETENTION_ROWS_PER_FLUSH, 2 * len(job.finished))
            self._retention.delete_expired(job.now, count_max, job.exemptions, is_complete=self.gap is None)
            self.recordings.enforce_limits(job.now, added=len(job.finished))
            self.audit.write(job.audited, job.now)
            index = max(job.index, self.applied_index)
            connection.execute("INSERT OR REPLACE INTO meta VALUES (1, ?)", (index,))
            self.analytics_backlog.noted_up_to(index)
            connection.execute("COMMIT")
        except BaseException:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            self._retention.reset()
            self.analytics_backlog.reload()
            self.recordings.end_transaction(is_committed=False)
            raise
        self.applied_index = index
        self.recordings.end_transaction(is_committed=True)
        self.analytics_backlog.committed()

    def release_ingested(self, ingested: analytics_backlog.IngestionProgress) -> None:
        """Atomically remove ingested executions from the analytics backlog. Raises `sqlite3.Error`."""
        connection = self._connection
        connection.execute("BEGIN IMMEDIATE")
        try:
            self.analytics_backlog.release(ingested)
            connection.execute("COMMIT")
        finally:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            self.analytics_backlog.reload()

    def mark_gap(self, index: int, *, since: float) -> None:
        """Record a gap before a snapshot at `index` replaces the state, which is complete up to cluster time `since`.

        Executions that ended in between will not arrive through the log.
        """
        if index <= self.applied_index:
            return
        with self._changing_recordings():
            self.recordings.mark_gap(index, since=since, below=NUMBER_MAX)
        if self.gap is not None:
            since = min(since, self.gap.since)
        self._set_gap(HistoryGap(index, since, NUMBER_MAX))

    def recordings_after_snapshot(self, *, accepted: int, live_recordings: NumberSet | None) -> None:
        """Call `RecordingStore.after_snapshot` in a transaction. Call this before `skip_to`.

        `live_recordings` is None if the cluster's feature level has no recordings.
        """
        with self._changing_recordings():
            if live_recordings is None:
                self.recordings.close_gap()
            else:
                self.recordings.after_snapshot(accepted=accepted, live_recordings=live_recordings)

    @contextmanager
    def _changing_recordings(self) -> Iterator[None]:
        connection, is_committed = self._connection, False
        connection.execute("BEGIN IMMEDIATE")
        try:
            yield
            connection.execute("COMMIT")
            is_committed = True
        finally:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            self.recordings.end_transaction(is_committed=is_committed)

    def skip_to(self, index: int, *, accepted: int = NUMBER_MAX - 1) -> None:
        """Advance the applied index. Every execution that ended by `index` must be stored or in the recorded gap.

        `accepted` is the number of executions accepted up to that index.
        """
        self.applied_index = max(index, self.applied_index)
        self._connection.execute("INSERT OR REPLACE INTO meta VALUES (1, ?)", (self.applied_index,))
        self.analytics_backlog.noted_up_to(self.applied_index)
        gap = self.gap
        if gap is not None and gap.log_index == index and gap.below > accepted + 1:
            self._set_gap(HistoryGap(index, gap.since, accepted + 1))

    def _set_gap(self, gap: HistoryGap) -> None:
        values = (gap.log_index, gap.since, gap.below)
        self._connection.execute("INSERT OR REPLACE INTO gap VALUES (1, ?, ?, ?)", values)
        self.gap = gap

    def close_gap(self) -> None:
        """Remove all gaps, because nothing is missing or no node has it any more."""
        self._connection.execute("DELETE FROM gap")
        self.gap = None
        self.audit.give_up_gap()
        with self._changing_recordings():
            self.recordings.close_gap()

    def copy_in(
        self,
        page: HistoryPage,
        gap: HistoryGap,
        *,
        now: float,
        exemptions: RetentionExemptions = NO_EXEMPTIONS,
    ) -> int:
        """Atomically add a page's missing rows and advance the gap. Return the number of rows added.

        Rows that retention would delete are skipped. If another snapshot has replaced `gap`, the position is not
        advanced. Raises `sqlite3.Error`.
        """
        connection = self._connection
        next_gap = gap
        connection.execute("BEGIN IMMEDIATE")
        try:
            newest = connection.execute("SELECT coalesce(max(number), 0) FROM executions").fetchone()[0]
            too_old = self.count_limit.up_to(max([newest, *(row.number for row in page.rows)]))
            rows = [
                row
                for row in page.rows
                if (row.finished_at >= now - self._keep_s and row.number > too_old)
                or exemptions.has(row.id, row.workflow_id)
            ]
            reencrypted = [(row.number, row.id) for row in page.rows if row.number in page.rewritten]
            self.recordings.block_after_reencryption(self.recordings.of_executions(reencrypted), now=now)
            self.recordings.enforce_limits(now, added=0)
            added = self._add_missing(page, rows, [row.finished_at for row in rows], now)
            # A record may arrive pages before its execution, so retention decides later which ones are exempt.
            records.write(
                connection, [row for row in page.records if exemptions or row.at >= now - self._keep_s]
            )
            if self.gap == gap:
                if page.below is None:
                    connection.execute("DELETE FROM gap")
                else:
                    next_gap = HistoryGap(gap.log_index, gap.since, page.below)
                    connection.execute("UPDATE gap SET below = ?", (page.below,))
            connection.execute("COMMIT")
        except BaseException:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            self.analytics_backlog.reload()
            self.recordings.end_transaction(is_committed=False)
            raise
        self.analytics_backlog.committed()
        self.recordings.end_transaction(is_committed=True)
        if self.gap == gap:
            self.gap = None if page.below is None else next_gap
        return added

    def _add_missing(self, page: HistoryPage, rows: list[HistoryRow], ends: list[float], now: float) -> int:
        """Add those of a page's `rows` that are missing, and return their number. `ends` is for analytics."""
        connection = self._connection
        connection.executemany(
            "DELETE FROM executions WHERE id = ? AND number < ?",  # retried since, and ended again
            [(row.id, row.number) for row in rows],
        )
        rewritten.before_copy(connection, page)
        before = connection.total_changes
        connection.executemany(
            "INSERT OR IGNORE INTO executions VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            [astuple(row) for row in rows],
        )
        added = connection.total_changes - before
        if added:
            self.analytics_backlog.note([row.number for row in rows], ends)
        tags = [
            (tag, row.number)
            for row in rows
            for tag in tags_of(json.loads(row.tags or "{}"), row.workflow_id)
        ]
        connection.executemany("INSERT OR IGNORE INTO tags VALUES (?, ?)", tags)
        connection.executemany(
            _PUT_PLAN,
            [(plan.hash, plan.control, plan.payload, now) for plan in page.plans],
        )
        return added

    def _write_imported(self, job: FlushJob) -> None:
        """Write the history of incoming tenants. It counts as new for analytics, or the tables would seem to lag."""
        for page in job.imported:
            if isinstance(page, HistoryPage):
                self._add_missing(page, page.rows, [job.now], job.now)
                records.write(self._connection, page.records)
            else:
                self.recordings.add_imported(page, now=job.now)

    def change[T](self, work: Callable[[HistoryStore], T]) -> T:
        """Call a function of tenant_history.py in a transaction. Raises `sqlite3.Error`."""
        with self._changing_recordings():
            result = work(self)
            self.recordings.note_size()
        return result

    def copy_recordings(self, page: RecordingsPage, gap: RecordingsGap, *, flushed_at: float) -> None:
        """Atomically add a page of recordings and advance the gap, unless another snapshot has replaced it.

        Raises `sqlite3.Error`.
        """
        if self.recordings.gap == gap:
            with self._changing_recordings():
                self.recordings.copy_in(page, flushed_at=flushed_at)
                self.recordings.enforce_limits(flushed_at, added=len(page.heads))

    def copy_audit(self, found: audit.AuditRange) -> int:
        """Atomically add audit records from another node, and return their number. See `AuditStore.copy_in`."""
        connection = self._connection
        connection.execute("BEGIN IMMEDIATE")
        try:
            added = self.audit.copy_in(found)
            connection.execute("COMMIT")
        except BaseException:
            if connection.in_transaction:
                connection.execute("ROLLBACK")
            self.audit.reload()
            raise
        return added

    def forget_replaced(self) -> bool:
        """Delete the rows that were retained for copies. Return False if a copy is still in progress."""
        if self.copies:
            return False
        self._connection.execute("DELETE FROM replaced")
        return True


class HistoryReader:
    """Reads `history.db`. The methods block, and only one thread may use them at a time."""

    def __init__(self, path: Path) -> None:
        self._connection = open_reader(path)

    def close(self) -> None:
        """Close the file."""
        self._connection.close()

    def query[T](self, read: Callable[..., T], *arguments: Any) -> T:
        """Call a function of tenant_history.py with the connection, in one read transaction."""
        self._connection.execute("BEGIN")
        try:
            return read(self._connection, *arguments)
        finally:
            self._connection.rollback()

    def drop_cache(self) -> None:
        """Drop SQLite's cached pages of the file."""
        self._connection.execute("PRAGMA shrink_memory")

    def record(self, execution_id: str) -> tuple[bytes, bytes] | None:
        """Return (encoded execution, encoded control plan) for an ended execution, or None."""
        row: tuple[bytes, bytes] | None = self._connection.execute(
            "SELECT record, control FROM executions JOIN plans ON plans.hash = executions.plan WHERE id = ?",
            (execution_id,),
        ).fetchone()
        return row

    def records_of(
        self, workflow: str, plans: Sequence[bytes], *, marker: bytes, bytes_max: int
    ) -> Iterator[bytes]:
        """Yield the encoded executions that have one of these plans or contain `marker`, newest first.

        Only the last SEARCHED_ROWS_MAX executions of the workflow are searched. About `bytes_max` are read
        with these plans, and as much again with other plans.
        """
        newest = (
            "SELECT number, plan, length(record) FROM executions WHERE workflow_id = ? AND workflow_id <> '' "
            "ORDER BY number DESC LIMIT ?"
        )
        one = "SELECT record FROM executions WHERE number = ? AND (? OR instr(record, ?))"
        other_bytes_left = bytes_max  # Records with other plans have a budget of their own.
        for number, plan, size in self._connection.execute(newest, (workflow, SEARCHED_ROWS_MAX)).fetchall():
            if bytes_max <= 0:
                return
            if plan in plans:
                bytes_max -= size
            elif other_bytes_left > 0:
                other_bytes_left -= size
            else:
                continue
            for (record,) in self._connection.execute(one, (number, plan in plans, marker)).fetchall():
                yield record

    def page(
        self, *, below: int, since: float, plans_known: set[bytes], scan_max: int, bytes_max: int
    ) -> HistoryPage:
        """Return executions that ended at `since` or later, descending from the number `below` (exclusive).

        The page includes their plans, except for `plans_known`. It scans at most `scan_max` rows, and ends with the row
        that reaches `bytes_max`.
        """
        floor = self._connection.execute(
            "SELECT number FROM executions WHERE number < ? ORDER BY number DESC LIMIT 1 OFFSET ?",
            (below, scan_max - 1),
        ).fetchone()
        rows: list[HistoryRow] = []
        plans: dict[bytes, HistoryPlan] = {}
        times: dict[int, float] = {}
        amended: dict[int, float] = {}
        size = 0
        found = self._connection.execute(
            f"SELECT *, {rewritten.REWRITTEN_AT_SQL} AS anew, {rewritten.AMENDED_AT_SQL} AS amended_at "  # noqa: S608 - our own
            "FROM executions WHERE number < ?1 AND number >= ?2 "
            "AND (finished_at >= ?3 OR anew >= ?3 OR amended_at >= ?3) ORDER BY number DESC",
            (below, floor[0] if floor else 0, since),
        )
        for *columns, rewritten_at, amended_at in found:
            row = HistoryRow(*columns)
            if rewritten_at:
                times[row.number] = rewritten_at
            if amended_at:
                amended[row.number] = amended_at
            rows.append(row)
            size += len(row.record) + _ROW_BYTES
            if row.plan not in plans_known and row.plan not in plans:
                plan = self._connection.execute(
                    "SELECT hash, control, payload FROM plans WHERE hash = ?", (row.plan,)
                ).fetchone()
                if plan is not None:
                    plans[row.plan] = HistoryPlan(*plan)
                    size += len(plan[1]) + len(plan[2])
            if size >= bytes_max:
                found.close()
                feature_records = records.between(self._connection, row.number, below, since)
                return HistoryPage(rows, list(plans.values()), row.number, feature_records, times, amended)
        feature_records = records.between(self._connection, floor[0] if floor else 0, below, since)
        return HistoryPage(
            rows, list(plans.values()), floor[0] if floor else None, feature_records, times, amended
        )

    def workflows_of(self, ids: Sequence[str]) -> dict[str, str]:
        """Return the workflow key (`tenants.key_of`) of each of a few executions, omitting those not stored."""
        query = "SELECT id, workflow_id FROM executions WHERE id = ?"
        return dict([row for id in ids for row in self._connection.execute(query, (id,))])

    def records(self, owner: str, *, below: int, limit: int) -> list[FeatureRecord]:
        """Return an owner's newest feature records before the line `below`."""
        return records.newest(self._connection, owner, below=below, limit=limit)

    def recording(
        self, number: int, unwritten: Sequence[RecordingPart], bytes_max: int
    ) -> list[RecordingPart]:
        """Return the parts of a recording, including those that are not written yet."""
        return recording_rows.read(self._connection, number, unwritten, bytes_max)

    def has_recording(self, number: int, *, is_unwritten: bool) -> bool:
        """Return whether the first event of a recording is stored or will be."""
        return recording_rows.has_first_event(self._connection, number, is_unwritten=is_unwritten)

    def recordings_page(
        self, *, below: int, first: int, since: float, scan_max: int, bytes_max: int
    ) -> RecordingsPage:
        """Return a page of recordings for a node that fills its gap."""
        return recording_rows.page(
            self._connection, below=below, first=first, since=since, scan_max=scan_max, bytes_max=bytes_max
        )

    def records_after(self, after: int, *, rows_max: int, bytes_max: int) -> list[tuple[int, bytes]]:
        """Return the encoded executions with numbers above `after`."""
        return rewritten.records_after(self._connection, after, rows_max=rows_max, bytes_max=bytes_max)

    def rewritten_after(self, after: int, limit: int) -> list[tuple[int, str, float]]:
        """Return a page of the executions whose records were rewritten."""
        return rewritten.page(self._connection, after, limit)

    def audit_range(self, after: int, up_to: int, bytes_max: int) -> audit.AuditRange:
        """Return a range of audit records. See `audit.read_range`."""
        return audit.read_range(self._connection, after, up_to, bytes_max)

    def audit_start(self) -> audit.ChainPosition:
        """Return the position after which the audit chain can be verified."""
        return audit.start_of(self._connection)

    def audit_bounds(self) -> tuple[int, int]:
        """Return the numbers of the audit log's start and of its last record."""
        return audit.bounds_of(self._connection)

    def audit_lines(
        self, after: int, up_to: int, count: int
    ) -> tuple[audit.ChainPosition, bytes, audit.ChainPosition]:
        """Return audit records as newline-separated text. See `audit.read_lines`."""
        return audit.read_lines(self._connection, after, up_to, count)

    def audit_matching(
        self,
        first: int,
        last: int,
        tenant: str | None,
        needles: Sequence[Sequence[bytes]],
        *,
        is_rising: bool,
        count: int,
    ) -> tuple[int, list[bytes]]:
        """Return the audit records that may contain the needles. See `audit.read_matching`."""
        return audit.read_matching(
            self._connection, first, last, tenant, needles, is_rising=is_rising, count=count
        )

    def audit_before(self, ms: float) -> tuple[int, int]:
        """Return the audit log's start, and its last record before this time."""
        return audit.last_before(self._connection, ms)

    def accepted_at(self, ids: list[str]) -> dict[str, float]:
        """Return the acceptance time of each of these executions that is stored."""
        query = "SELECT id, created_at FROM executions WHERE id IN (SELECT value FROM json_each(?))"
        return dict(self._connection.execute(query, (json.dumps(ids),)).fetchall())

    def payload(self, plan: bytes) -> bytes | None:
        """Return the canonical definition of a plan that an ended execution used."""
        row = self._connection.execute("SELECT payload FROM plans WHERE hash = ?", (plan,)).fetchone()
        return row[0] if row else None

    def control(self, plan: bytes) -> bytes | None:
        """Return the encoded control plan with this hash."""
        row = self._connection.execute("SELECT control FROM plans WHERE hash = ?", (plan,)).fetchone()
        return row[0] if row else None

    def controls_with(self, text: str) -> list[bytes]:
        """Return the encoded control plans of the stored executions that contain this text."""
        rows = self._connection.execute("SELECT control FROM plans WHERE instr(control, ?)", (text.encode(),))
        return [control for (control,) in rows]

    def search(self, filters: HistoryFilter, *, below: int, limit: int) -> tuple[list[tuple[Any, ...]], int]:
        """Return (summaries, scan limit) for matching executions with numbers less than `below`, highest first.

        A summary has the columns of `_SUMMARY`. A filter that no index supports scans a bounded range, and the scan
        limit is then the number at which that range ends. Otherwise it is 0.
        """
        conditions: list[str] = []
        values: list[Any] = []
        tags = [tag_text(*filters.tag)] if filters.tag is not None else []
        if filters.status is not None:
            conditions.append("status = ?")
            values.append(filters.status)
            if filters.status != "completed":
                conditions.append("status <> 'completed'")  # lets SQLite use the partial index
        if filters.workflow_id is not None:
            conditions.append("workflow_id = ? AND workflow_id <> ''")
            values.append(key_of(filters.tenant or DEFAULT_TENANT, filters.workflow_id))
        elif filters.tenant == DEFAULT_TENANT:
            conditions.append(IS_DEFAULT_TENANT)
        elif filters.tenant is not None:
            tags.append(tenant_tag(filters.tenant))
        source = "executions"
        if filters.business_keys:
            source = _TAGGED
            conditions.append(f"tags.tag IN ({', '.join('?' * len(filters.business_keys))})")
            values += [tag_text(BUSINESS_KEY_TAG, key) for key in filters.business_keys]
        elif tags and (filters.status in (None, "completed")):
            source = _TAGGED
            conditions.append("tags.tag = ?")
            values.append(tags.pop(0))
        for tag in tags:
            conditions.append("EXISTS (SELECT 1 FROM tags WHERE tag = ? AND number = executions.number)")
            values.append(tag)
        numbers = "tags.number" if source == _TAGGED else "executions.number"
        conditions.append(f"{numbers} < ?")
        values.append(below)
        lowest, is_end = self._scan_limit(filters, below)
        if lowest:
            conditions.append(f"{numbers} >= ?")
            values.append(lowest)
        if filters.since is not None:
            conditions.append("created_at >= ?")
            values.append(filters.since)
        if filters.until is not None:
            conditions.append("created_at < ?")
            values.append(filters.until)
        if filters.text is not None:
            wanted = folded(filters.text)
            self._connection.create_function(
                "has_text", 4, lambda tags, *fields: has_text(wanted, _decode_tags(tags), *fields)
            )
            conditions.append("has_text(coalesce(tags, '{}'), id, workflow_id, coalesce(error, ''))")
        if filters.step_type is not None:
            conditions.append("plan IN (SELECT hash FROM plans WHERE instr(control, ?))")
            values.append(filters.step_type.encode())
        if filters.is_visible is not None:
            is_visible = filters.is_visible
            self._connection.create_function("is_seen", 1, lambda key: is_visible(name_of(key)[1]))
            conditions.append("is_seen(workflow_id)")
        values.append(limit)
        rows = self._connection.execute(
            f"SELECT {_SUMMARY} FROM {source} WHERE {' AND '.join(conditions)} ORDER BY {numbers} DESC LIMIT ?",  # noqa: S608 - our own names
            values,
        ).fetchall()
        return rows, 0 if is_end else lowest

    def _scan_limit(self, filters: HistoryFilter, below: int) -> tuple[int, bool]:
        """Return the number at which an unindexed search stops (0 for none), and whether nothing below it
        can match.
        """
        unindexed = (filters.text, filters.since, filters.until, filters.is_visible, filters.step_type)
        if all(each is None for each in unindexed):
            return 0, True
        keys = [tag_text(BUSINESS_KEY_TAG, key) for key in filters.business_keys]
        source, number, condition = "executions", "number", "TRUE"
        if keys:  # Only the executions that have the key are scanned.
            source, number, condition = _TAGGED, "tags.number", f"tags.tag IN ({', '.join('?' * len(keys))})"
        row = self._connection.execute(
            f"SELECT {number}, created_at FROM {source} WHERE {condition} AND {number} < ? "  # noqa: S608 - our own names
            f"ORDER BY {number} DESC LIMIT 1 OFFSET ?",
            (*keys, below, SEARCHED_ROWS_MAX),
        ).fetchone()
        if row is None:
            return 0, True
        return int(row[0]), filters.since is not None and row[1] < filters.since

    def latest(
        self, *, since: float, workflow_id: str | None, tenant: str | None, limit: int
    ) -> list[tuple[Any, ...]]:
        """Return the newest `limit` executions accepted at `since` or later, newest first.

        Each is (number, workflow_id, status, created_at, finished_at, tags). A `tenant` of None means all tenants.
        """
        source, condition, values = "executions", "TRUE", []
        if workflow_id is not None:
            condition = "workflow_id = ? AND workflow_id <> ''"
            values = [key_of(tenant or DEFAULT_TENANT, workflow_id)]
        elif tenant == DEFAULT_TENANT:
            condition = IS_DEFAULT_TENANT
        elif tenant is not None:
            source, condition, values = _TAGGED, "tags.tag = ?", [tenant_tag(tenant)]
        numbers = "tags.number" if source == _TAGGED else "executions.number"
        columns = "executions.number, workflow_id, status, created_at, finished_at, executions.tags"
        found = self._connection.execute(
            f"SELECT {columns} FROM {source} WHERE {condition} ORDER BY {numbers} DESC LIMIT ?",  # noqa: S608 - our own names
            [*values, limit],
        )
        newer = itertools.takewhile(lambda row: row[3] >= since, found)
        return [
            (number, name_of(workflow)[1], *rest, visible_tags(tags))
            for number, workflow, *rest, tags in newer
        ]

    def counts(self) -> dict[str, int]:
        """Return the number of executions by status."""
        found = self._connection.execute("SELECT status, count(*) FROM executions GROUP BY status").fetchall()
        return dict(found)
