"""Adds executions to the tables, from `history.db` or from another node's parts."""

from __future__ import annotations

import contextlib
import json
import math
import sqlite3
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from node.api.shared.analytics_query import DataGap
from node.coordinator.state.executions.execution import Execution, decode_execution
from node.coordinator.state.state import decode_control
from node.coordinator.state.store.analytics_backlog import IngestionProgress, oldest_notes
from node.coordinator.state.store.sqlite import StoreDamaged, open_reader
from node.features.analytics.process.engine import select_from_parts
from node.features.analytics.row_builders.classification import FactClassifier, has_operator_values
from node.features.analytics.row_builders.facts import EvaluatedFacts, fact_reader
from node.features.analytics.row_builders.rows import add_rows
from node.features.analytics.row_builders.timeline import PlanLookup
from node.features.analytics.schema import (
    EXECUTIONS,
    INPUT_HASH_COLUMN,
    STEPS,
    TABLES,
    ExecutionRow,
    RowBatch,
    day_of,
)
from node.features.analytics.store.catalog import HAS_FACTS, INPUT_HASHES
from node.features.analytics.store.fact_updates import update_facts
from node.features.analytics.store.jobs import AdoptPart, IngestBatch, IngesterLogMessage
from node.features.analytics.store.moved_tenants import renumber_arrived
from node.features.analytics.store.number_set import ExecutionNumberSet
from node.features.analytics.store.part_store import PartStore, fact_removal_sql
from node.features.analytics.store.part_writer import (
    PartBuilder,
    StagedPart,
    rewrite_parts,
    summarize_executions_file,
)
from node.features.analytics.store.parts import TablePart, is_file_intact

EXECUTIONS_PER_BATCH: Final = 20_000
BUFFERED_ROWS_MAX: Final = 120_000
"""The most rows held in memory. They are then written, even in the middle of a job."""
UNCOMPRESSED_ROWS_MAX: Final = 4000
"""The number of buffered rows of one tenant and day at which they are compressed. They take about 4 MB."""
_RECORDS_PER_READ: Final = 500  # Long read transactions make the history's WAL grow.
_READ_BYTES_MAX: Final = 1024 * 1024
_PLANS_MAX: Final = 256


class _Plan(NamedTuple):
    layout: PlanLookup
    facts: Callable[[Execution], EvaluatedFacts] | None
    classification: FactClassifier
    has_read_steps: bool


def ingest_batch(store: PartStore, job: IngestBatch) -> IngestionProgress:
    """Ingest one batch of executions from the history."""
    with contextlib.closing(open_reader(Path(store.context.history))) as history:
        backlog_entries = oldest_notes(history, EXECUTIONS_PER_BATCH)
        numbers = sorted({number for _, chunk in backlog_entries for number in chunk})
        below = None
        if job.older_below and len(numbers) < EXECUTIONS_PER_BATCH:
            select = "SELECT number FROM executions WHERE number < ? ORDER BY number DESC LIMIT ?"
            older = [row[0] for row in history.execute(select, (job.older_below, EXECUTIONS_PER_BATCH))]
            below = older[-1] if len(older) == EXECUTIONS_PER_BATCH else 0
            numbers = sorted({*numbers, *older})
        batch = _Batch(store, history)
        for row in _read_records(history, numbers):
            batch.add(*row)
        batch.write()
    store.catalog.extend_coverage(min(batch.first_end, job.lost[0] if job.lost else math.inf))
    if job.lost is not None:
        with store.catalog.transaction():
            store.catalog.add_gap(DataGap(*job.lost, "not_taken"))
            store.catalog.request_copies()
        text = "executions were deleted from the history before analytics ingested them"
        store.log_messages.append(IngesterLogMessage("analytics.not_taken", text, is_warning=True))
    return IngestionProgress(
        backlog_entries[-1][0] if backlog_entries else 0,
        below,
        job.lost,
        sum(len(chunk) for _, chunk in backlog_entries),
    )


def _read_records(
    history: sqlite3.Connection, numbers: list[int]
) -> Iterator[tuple[int, float, float, bytes]]:
    """Yield (number, end time, rewrite time, record) for each execution.

    An execution that has since been retried has a new number, and is not found.
    """
    select = (
        "SELECT executions.number, finished_at, coalesce(at, 0), record FROM json_each(?) "
        "CROSS JOIN executions ON executions.number = value LEFT JOIN rewritten USING (number)"
    )
    start = 0
    while chunk := numbers[start : start + _RECORDS_PER_READ]:
        found, rows, size = history.execute(select, (json.dumps(chunk),)), [], 0
        for row in found:
            rows.append(row)
            if (size := size + len(row[3])) > _READ_BYTES_MAX:
                chunk = chunk[: chunk.index(row[0]) + 1]
                break
        found.close()
        start += len(chunk)
        yield from rows


class _Batch:
    """Buffers rows in memory, by tenant and day."""

    def __init__(self, store: PartStore, history: sqlite3.Connection) -> None:
        self._shelf = store
        self._history = history
        self._first_day = store.first_day
        self._has_retried = store.catalog.connection.execute("SELECT 1 FROM retried").fetchone() is not None
        self._plans: dict[bytes, _Plan] = {}
        self._rows: defaultdict[tuple[str, int], RowBatch] = defaultdict(RowBatch)
        self._builders: defaultdict[tuple[str, int], PartBuilder] = defaultdict(PartBuilder)
        self._retried: defaultdict[tuple[str, int], list[tuple[str, int, float]]] = defaultdict(list)
        self._updates: dict[tuple[str, int], list[ExecutionRow]] = {}  # for rows that are already stored
        self._suspended = store.catalog.suspended_removals()
        self._removals: dict[tuple[str, str, str, bytes], tuple[float, float]] = {}
        self._ids: set[str] = set()
        self._count = 0
        self.first_end = math.inf

    def add(self, number: int, ended_at: float, rewritten_at: float, record: bytes) -> None:
        day = day_of(int(ended_at * 1e6 + 0.5) / 1e6)  # Round to microseconds, as the row will.
        is_needed = day >= self._first_day and number not in self._shelf.numbers_of(day)
        if ended_at < self.first_end and not rewritten_at:
            self.first_end = ended_at
        if not (is_needed or rewritten_at or self._suspended):
            return
        rows = RowBatch([], [], [])
        try:
            x = decode_execution(record)
            if self._shelf.has_departed(x.tenant, number):
                return
            plan = self._plan(x.plan)
            self._add_facts(add_rows(rows, x, plan.layout), x, plan, rewritten_at)
        except sqlite3.Error, MemoryError:
            raise
        except Exception as error:  # One bad record would otherwise block ingestion on every voter.
            self._skip_unreadable(number, ended_at, error)
            return
        if not is_needed:
            if plan.facts is not None or rows.executions[0].withheld:
                self._updates.setdefault((x.tenant, day), []).append(rows.executions[0])
            return
        if self._has_retried and self._shelf.is_outdated(x.id, number):
            return
        if rows.executions[0].retries and x.id in self._ids:  # Its earlier run is still in the buffer.
            self.write()
        self._ids.add(x.id)
        known = self._rows[x.tenant, day]
        known.executions += rows.executions
        known.steps += rows.steps
        known.waits += rows.waits
        self._count += 1 + len(rows.steps) + len(rows.waits)
        if self._count >= BUFFERED_ROWS_MAX:
            self.write()
        elif len(known.executions) + len(known.steps) + len(known.waits) >= UNCOMPRESSED_ROWS_MAX:
            self._apply_removals()
            self._compress(x.tenant, day)

    def _plan(self, name: bytes) -> _Plan:
        if name not in self._plans:
            if len(self._plans) >= _PLANS_MAX:
                self._plans.clear()
            found = self._history.execute(
                "SELECT control, payload FROM plans WHERE hash = ?", (name,)
            ).fetchall()
            [(control, payload)] = found
            plan = decode_control(control)
            self._plans[name] = _Plan(
                PlanLookup(plan),
                fact_reader(payload, plan),
                FactClassifier(payload, plan),
                any(segment.effect == "read" for segment in plan.segments),
            )
        return self._plans[name]

    def _add_facts(self, row: ExecutionRow, x: Execution, plan: _Plan, rewritten_at: float) -> None:
        encrypted: tuple[str, ...] = ()
        if plan.facts is not None:
            row.facts, row.figures, encrypted = plan.facts(x)
        if not encrypted and not x.key_rows:
            return
        row.withheld = sorted(
            [*encrypted, *([INPUT_HASH_COLUMN] if x.key_rows and plan.has_read_steps else [])]
        )
        classified = [*plan.classification.classified(x, encrypted, is_reencrypted=bool(rewritten_at))]
        for fact in encrypted:
            removed_at = self._suspended.get((x.tenant, x.workflow_id, fact, x.plan), 0.0)
            if x.finished_at <= removed_at and not has_operator_values(x):
                classified.append(fact)  # Release 0.22.0 did not remove it because of a correction alone.
        if plan.classification.covers_workflow(x, is_reencrypted=bool(rewritten_at)):
            classified.append(INPUT_HASHES)
        for fact in classified:
            key = (x.tenant, x.workflow_id, fact, x.plan)
            known = self._removals.get(key, (0.0, 0.0))
            self._removals[key] = max(known[0], rewritten_at), max(known[1], x.finished_at)

    def _skip_unreadable(self, number: int, ended_at: float, error: Exception) -> None:
        if not self._history.execute("SELECT 1 FROM executions WHERE number = ?", (number,)).fetchone():
            return  # It has just been deleted with its plan, because its tenant has moved.
        with self._shelf.catalog.transaction():
            self._shelf.catalog.add_gap(DataGap(ended_at, ended_at, "unreadable"))
        if not any(message.event == "analytics.unreadable" for message in self._shelf.log_messages):
            about: dict[str, str | int] = {"number": number, "error": type(error).__name__}
            self._shelf.log_messages.append(
                IngesterLogMessage(
                    "analytics.unreadable",
                    "a history record cannot be converted to analytics rows",
                    about,
                    True,
                )
            )

    def write(self) -> None:
        self._apply_removals()
        for (tenant, day), updates in self._updates.items():
            self._drop_classified(tenant, RowBatch(updates, [], []))
            update_facts(self._shelf, tenant, day, updates)
        for tenant, day in list(self._rows):
            self._compress(tenant, day)
        self._store_compressed()
        self._updates, self._ids, self._count = {}, set(), 0

    def _apply_removals(self) -> None:
        for key, (rewritten_at, ended_at) in self._removals.items():
            if not self._shelf.is_removed(key, rewritten_at):
                self._store_compressed()  # A removal can change stored rows, but not compressed ones.
                self._shelf.remove_classified_fact(key, rewritten_at, ended_at)
        self._removals.clear()

    def _compress(self, tenant: str, day: int) -> None:
        rows = self._rows.pop((tenant, day))
        self._drop_classified(tenant, rows)
        self._builders[tenant, day].add(rows)
        self._retried[tenant, day] += [
            (each.id, each.number, each.accepted_at / 1e6) for each in rows.executions if each.retries
        ]

    def _store_compressed(self) -> None:
        store = self._shelf
        plain: list[StagedPart] = []
        for (tenant, day), builder in self._builders.items():
            written = builder.write(store.work)
            if retried := self._retried.pop((tenant, day)):
                old, new = store.rewrite_without_superseded(tenant, retried)
                store.replace_parts(old, [*new, written])
                self._has_retried = True
            else:
                plain.append(written)
        if plain:
            store.replace_parts([], plain)
        self._builders.clear()

    def _drop_classified(self, tenant: str, rows: RowBatch) -> None:
        with_facts = [row for row in rows.executions if row.facts]
        hashed = [row for row in rows.steps if row.input_hash is not None]
        workflows = {row.workflow for row in with_facts} | {row.workflow for row in hashed}
        if workflows and not self._shelf.catalog.has_facts():
            self._shelf.catalog.put(HAS_FACTS, 1)
        removals = {name: self._shelf.removal_cutoffs(tenant, name) for name in workflows}
        for step in hashed:
            if step.execution_ended_at / 1e6 <= removals[step.workflow].get(INPUT_HASHES, -math.inf):
                step.input_hash = None
        for row in with_facts:
            for fact, until in removals[row.workflow].items():
                if row.ended_at / 1e6 <= until and row.facts.pop(fact, None) is not None:
                    row.figures.pop(fact, None)
                    row.withheld = sorted([*row.withheld, fact])


def adopt_part(store: PartStore, job: AdoptPart) -> int:
    """Add the executions that this node lacks from a copied part, and return their count."""
    part, folder = job.part, Path(job.folder)
    numbers, workflows = _verify_copy(store, part, folder)
    if part.log:
        if not store.catalog.parts_where("name = ?", part.name):
            store.catalog.connection.executemany(
                # The part is valid again, so its files must not be deleted.
                "DELETE FROM retired WHERE rowid = ?",
                [(row,) for row, each in store.catalog.retired() if each.name == part.name],
            )
            store.replace_parts([], [StagedPart(part, ExecutionNumberSet(), workflows, folder)])
        return part.executions
    if job.source is not None:
        if (arrived := renumber_arrived(store, part, folder, job.source)) is None:
            return 0
        adopt_part(store, AdoptPart(arrived.part, str(arrived.folder)))
        return arrived.part.executions
    known = store.numbers_of(part.day)
    if part.day < store.first_day or all(n in known or store.has_departed(part.tenant, n) for n in numbers):
        return 0
    connection, sqlite = store.connection, store.catalog.connection
    rows = connection.execute(
        f"SELECT id, number, retries, epoch(accepted_at) FROM ({select_from_parts(EXECUTIONS, [part], folder)})"  # noqa: S608
    ).fetchall()
    later = dict(sqlite.execute("SELECT id, number FROM retried WHERE day >= ?", (part.day,)).fetchall())
    unwanted = {
        row[1]
        for row in rows
        if row[1] in known or later.get(row[0], row[1]) > row[1] or store.has_departed(part.tenant, row[1])
    }
    connection.execute(
        "CREATE OR REPLACE TEMP TABLE unwanted AS SELECT unnest(from_json(?, '[\"BIGINT\"]')) AS its_number",
        [json.dumps(list(unwanted))],
    )
    select = "SELECT workflow, fact, max(until) FROM sealed WHERE tenant = ? AND until >= ? GROUP BY workflow, fact"
    removals = sqlite.execute(select, (part.tenant, part.since)).fetchall()
    without = "number IN (FROM unwanted)" if unwanted else ""
    written = rewrite_parts(
        connection,
        store.work,
        [part],
        source_folder=folder,
        without=without,
        changed=fact_removal_sql(removals),
    )
    if written is None:
        return 0
    facts = f"SELECT 1 FROM ({select_from_parts(EXECUTIONS, [part], folder)}) WHERE cardinality(facts) > 0 LIMIT 1"  # noqa: S608
    hashes = (
        f"SELECT 1 FROM ({select_from_parts(STEPS, [part], folder)}) WHERE input_hash IS NOT NULL LIMIT 1"  # noqa: S608
    )
    if connection.execute(facts).fetchall() or connection.execute(hashes).fetchall():
        store.catalog.put(HAS_FACTS, 1)
    retried = [(id, number, at) for id, number, retries, at in rows if retries and number not in unwanted]
    old, new = store.rewrite_without_superseded(part.tenant, retried)
    store.replace_parts(old, [*new, written])
    return written.part.executions


def _verify_copy(store: PartStore, part: TablePart, folder: Path) -> tuple[list[int], list[str]]:
    """Verify a copied part, including that all rows belong to its tenant. Return its numbers and workflows."""
    tables = {table.name: table for table in TABLES}
    for file in part.files:
        name = part.file_name(file.table)
        if not is_file_intact(folder / name, file):
            raise StoreDamaged(f"the copy of {name} does not have the hash that its source node reported")
        rows = select_from_parts(tables[file.table], [part], folder)
        select = f"SELECT count(*), count(*) FILTER (tenant = ?) FROM ({rows})"  # noqa: S608
        if store.connection.execute(select, [part.tenant]).fetchall() != [(file.rows, file.rows)]:
            raise StoreDamaged(f"the copy of {name} does not have the rows that its source node reported")
    numbers, workflows, _, since, until = summarize_executions_file(
        store.connection, folder / part.file_name("executions")
    )
    if not part.log and (day_of(since), day_of(until)) != (part.day, part.day):
        raise StoreDamaged(f"the copy of {part.name} does not have the date that its source node reported")
    return numbers, workflows
