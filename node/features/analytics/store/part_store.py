"""Replaces, rewrites, verifies and quarantines parts, which are the immutable Parquet files of the tables."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from node.features.analytics.process.engine import Connection, select_from_parts, sql_literal
from node.features.analytics.schema import EXECUTIONS, STEPS, TableSchema, day_of
from node.features.analytics.store.catalog import INPUT_HASHES, WANTS_HISTORY, WritablePartCatalog
from node.features.analytics.store.jobs import IngesterContext, IngesterLogMessage
from node.features.analytics.store.number_set import ExecutionNumberSet
from node.features.analytics.store.part_writer import StagedPart, move_into_place, rewrite_parts
from node.features.analytics.store.parts import QUARANTINE_FOLDER, TablePart, day_text, is_file_intact


class PartStore:
    """Gives one job access to the parts. Paths are relative to the analytics folder, which is the working
    directory.
    """

    def __init__(
        self,
        catalog: WritablePartCatalog,
        connect: Callable[[], Connection],
        context: IngesterContext,
        work: Path,
    ) -> None:
        self.catalog = catalog
        self._connect = connect
        self.context = context
        self.work = work
        self.log_messages: list[IngesterLogMessage] = []
        self._numbers: dict[int, ExecutionNumberSet] = {}

    @property
    def connection(self) -> Connection:
        """The DuckDB connection. Its first use loads DuckDB, which adding new rows does not need."""
        return self._connect()

    @property
    def first_day(self) -> int:
        """The earliest day that is retained."""
        return self.catalog.first_day(self.context.now, self.context.keep_s)

    def numbers_of(self, day: int) -> ExecutionNumberSet:
        """Return the numbers of a day's stored executions, cached until the parts change."""
        if day not in self._numbers:
            self._numbers[day] = self.catalog.numbers_of(day)
        return self._numbers[day]

    def has_departed(self, tenant: str, number: int) -> bool:
        """Return whether an execution has moved to another partition with its tenant."""
        departed = self.context.departed.get(tenant)
        return departed is not None and departed.has_taken(number)

    def replace_parts(self, old: Sequence[TablePart], new: Iterable[StagedPart | None]) -> None:
        """Atomically replace old parts with new ones."""
        written = [each for each in new if each is not None]
        for each in written:
            move_into_place(each)
        with self.catalog.transaction():
            self.catalog.retire(old, time.time())
            for each in written:
                self.catalog.add(each.part, each.numbers, each.workflows, self.context.now)
        self._numbers.clear()

    # ---- executions that were retried ----------------------------------------------------------------------------

    def is_outdated(self, id: str, number: int) -> bool:
        """Return whether the execution was retried and has ended again under a higher number."""
        select = "SELECT 1 FROM retried WHERE id = ? AND number > ?"
        return self.catalog.connection.execute(select, (id, number)).fetchone() is not None

    def rewrite_without_superseded(
        self, tenant: str, retried: Sequence[tuple[str, int, float]]
    ) -> tuple[list[TablePart], list[StagedPart | None]]:
        """Record retried executions, and rewrite the parts that contain their earlier rows.

        `retried` has (ID, number, accepted at) tuples. Return the old parts and their replacements.
        """
        if not retried:
            return [], []
        with self.catalog.transaction():
            self.catalog.connection.executemany(
                "INSERT INTO retried VALUES (?, ?, ?) "
                "ON CONFLICT (id) DO UPDATE SET number = max(number, excluded.number)",
                [(id, number, day_of(self.context.now)) for id, number, _ in retried],
            )
        self.connection.execute(
            "CREATE OR REPLACE TEMP TABLE later AS "
            "SELECT unnest(?::VARCHAR[]) AS its_id, unnest(?::BIGINT[]) AS its_number",
            [[each[0] for each in retried], [each[1] for each in retried]],
        )
        is_earlier = "EXISTS (SELECT 1 FROM later WHERE its_id = id AND number < its_number)"
        since = min(each[2] for each in retried) - 1
        old = self.parts_matching(self.catalog.parts(tenant, since=since), is_earlier)
        return old, [rewrite_parts(self.connection, self.work, [part], without=is_earlier) for part in old]

    def parts_matching(
        self, parts: Iterable[TablePart], condition: str, table: TableSchema = EXECUTIONS
    ) -> list[TablePart]:
        """Return the parts that contain a row for which the SQL condition is true."""

        def has(part: TablePart) -> bool:
            select = f"SELECT 1 FROM ({select_from_parts(table, [part])}) WHERE {condition} LIMIT 1"  # noqa: S608
            return bool(self.connection.execute(select).fetchall())

        return [part for part in parts if not part.log and has(part)]

    # ---- facts that have become classified -----------------------------------------------------------------

    def removal_cutoffs(self, tenant: str, workflow: str) -> dict[str, float]:
        """Return a time for each removed fact. Executions that ended by then must not have that fact."""
        select = "SELECT fact, max(until) FROM sealed WHERE tenant = ? AND workflow = ? GROUP BY fact"
        return dict(self.catalog.connection.execute(select, (tenant, workflow)).fetchall())

    def is_removed(self, key: tuple[str, str, str, bytes], rewritten_at: float) -> bool:
        """Return whether `remove_classified_fact` has already been applied for this classification."""
        select = "SELECT 1 FROM sealed WHERE (tenant, workflow, fact, plan) = (?, ?, ?, ?) AND until >= ?"
        return self.catalog.connection.execute(select, (*key, rewritten_at)).fetchone() is not None

    def remove_classified_fact(
        self, key: tuple[str, str, str, bytes], rewritten_at: float, ended_at: float
    ) -> None:
        """Remove a classified fact from all rows of its workflow, including those that have left the history.

        `key` is (tenant, workflow, fact, plan). The times belong to the latest executions that show the classification.
        """
        tenant, workflow, fact, _ = key
        select = "SELECT until FROM sealed WHERE (tenant, workflow, fact, plan) = (?, ?, ?, ?)"
        known = self.catalog.connection.execute(select, key).fetchone()
        is_reinstated = known is not None and known[0] < 0
        until = (
            max(-known[0], rewritten_at, ended_at) if is_reinstated else max(self.context.now, rewritten_at)
        )
        table, has_it = EXECUTIONS, f"map_contains(facts, {sql_literal(fact)})"
        if fact == INPUT_HASHES:
            table, has_it = STEPS, "input_hash IS NOT NULL"
        parts = self.catalog.parts(tenant) if self.catalog.has_facts() else []
        for part in self.parts_matching(parts, f"workflow = {sql_literal(workflow)} AND {has_it}", table):
            changed = fact_removal_sql([(workflow, fact, until if is_reinstated else math.inf)])
            self.replace_parts([part], [rewrite_parts(self.connection, self.work, [part], changed=changed)])
        with self.catalog.transaction():
            self.catalog.connection.execute(
                "INSERT OR REPLACE INTO sealed VALUES (?, ?, ?, ?, ?)", (*key, until)
            )

    # ---- damage --------------------------------------------------------------------------------------------------

    def verify(self, parts: Iterable[TablePart]) -> bool:
        """Quarantine the parts whose files are damaged. Return True if all are intact."""
        all_intact = True
        for part in parts:
            bad = [file.table for file in part.files if not is_file_intact(part.path(file.table), file)]
            if bad:
                self._quarantine(part, bad[0])
                all_intact = False
            else:
                checked = "UPDATE parts SET checked_at = ? WHERE name = ?"
                self.catalog.connection.execute(checked, (self.context.now, part.name))
        return all_intact

    def _quarantine(self, part: TablePart, table: str) -> None:
        file, catalog = QUARANTINE_FOLDER / part.file_name(table), self.catalog
        count, last_end = self._extent_of(part)
        with catalog.transaction():
            catalog.retire([part], time.time())
            about = (
                self.context.now,
                str(file),
                part.since,
                part.until,
                part.day,
                part.tenant,
                count,
                last_end,
                bool(part.log),
            )
            catalog.connection.execute("INSERT INTO damages VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", about)
            catalog.put(WANTS_HISTORY, 1)
            catalog.request_copies()
        self._numbers.clear()
        QUARANTINE_FOLDER.mkdir(mode=0o700, exist_ok=True)
        if part.path(table).exists():
            part.path(table).rename(file)
        text = "an analytics file is damaged; it was quarantined and will be rebuilt"
        self.log_messages.append(
            IngesterLogMessage(
                "analytics.damaged", text, {"file": str(file), "day": day_text(part.day)}, True
            )
        )

    def _extent_of(self, part: TablePart) -> tuple[int, float]:
        """Return (executions, last end time) for the part's day and tenant, including parts that this job
        quarantined.
        """
        parts = self.catalog.parts_where("day = ? AND tenant = ? AND log = ''", part.day, part.tenant)
        found = [(sum(each.executions for each in parts), max(each.until for each in [part, *parts]))]
        this = (self.context.now, part.day, part.tenant)
        return max(
            found
            + [(d.executions, d.last_end) for d in self.catalog.damages() if (d.at, d.day, d.tenant) == this]
        )

    def record_repairs(self) -> None:
        """Record a damaged file as repaired once its day has its former number of executions again."""
        for damage in self.catalog.damages():
            if damage.is_repaired:
                continue
            parts = self.catalog.parts_where("day = ? AND tenant = ? AND log = ''", damage.day, damage.tenant)
            select = (
                f"SELECT count(*) FROM ({select_from_parts(EXECUTIONS, parts)}) WHERE epoch(ended_at) <= ?"  # noqa: S608
            )
            until = damage.last_end + 1e-6
            if self.connection.execute(select, [until]).fetchall()[0][0] >= damage.executions:
                self.catalog.connection.execute(
                    "UPDATE damages SET is_mended = 1 WHERE file = ?", (damage.file,)
                )


def fact_removal_sql(removals: Sequence[tuple[str, str, float]]) -> dict[str, str]:
    """Return the `changed` argument of `rewrite_parts` that applies the (workflow, fact, until) removals."""
    facts, names, hashes, changed = [], [], [], {}
    for workflow, fact, until in removals:
        workflow_filter, by_then = f"workflow = {sql_literal(workflow)}", f"<= {min(until, 1e18)!r}"
        if fact == INPUT_HASHES:
            hashes.append(f"({workflow_filter} AND epoch(execution_ended_at) {by_then})")
        else:
            facts.append(
                f"({workflow_filter} AND fact.key = {sql_literal(fact)} AND epoch(ended_at) {by_then})"
            )
            had_it = f"{workflow_filter} AND map_contains(facts, {sql_literal(fact)}) AND epoch(ended_at) {by_then}"
            names.append(f"CASE WHEN {had_it} THEN {sql_literal(fact)} END")
    if facts:
        filtered = "map_from_entries(list_filter(map_entries({0}), lambda fact: NOT ({1}))) AS {0}"
        columns = [filtered.format(column, " OR ".join(facts)) for column in ("facts", "figures")]
        changed[EXECUTIONS.name] = ", ".join([*columns, withheld_with(names)])
    if hashes:
        changed[STEPS.name] = f"CASE WHEN NOT ({' OR '.join(hashes)}) THEN input_hash END AS input_hash"
    return changed


def withheld_with(names: Sequence[str]) -> str:
    """Return SQL for the column `withheld` with these SQL expressions added. NULL values are ignored."""
    return f"list_sort(list_distinct(list_concat(withheld, [{', '.join(names)}]))) AS withheld"
