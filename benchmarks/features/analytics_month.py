"""Times analytics queries over a month of data for one workflow, using a real reader process.

    python -m benchmarks.features.analytics_month [--executions 5000000] [--all] [--keep DIR] [--json FILE]

The rows are synthetic, with random ids and durations, and are written the way a node writes a closed day. Each query
gets a new reader. `start_s` is the time until that reader has answered a query that opens no file, which is the extra
latency of the first query after five idle minutes.

`--all` also times paths, a comparison, and anomalies. `--keep` stores the files in DIR and reuses them.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import tempfile
from collections.abc import Mapping
from pathlib import Path
from time import perf_counter
from typing import Any, Final

import msgspec

from benchmarks.harness.report import machine, print_table, write_json
from node.api.shared.analytics_query import AnalyticsQuery
from node.errors.serialization import deserialize_error
from node.features.analytics.insights.analytics_queries import (
    CompareScopes,
    FindAnomalies,
    FindPaths,
    GetTimeBreakdown,
)
from node.features.analytics.insights.scope import InsightScope
from node.features.analytics.process.engine import Connection, connect, spill_into
from node.features.analytics.process.messages import READER, ReaderRequest
from node.features.analytics.process.supervisor import AnalyticsProcess, work_folder
from node.features.analytics.schema import DAY_S, EXECUTIONS, STEPS, WAITS, TableSchema
from node.features.analytics.store.catalog import WritablePartCatalog
from node.features.analytics.store.part_writer import move_into_place, write_selected
from node.features.analytics.store.parts import CATALOG_FILE, WORK_FOLDER

TENANT: Final = "default"
WORKFLOW: Final = "order"
DAYS: Final = 30
SINCE: Final = 1_793_491_200
"""2026-11-01."""
UNTIL: Final = SINCE + DAYS * DAY_S

_LOG_NORMAL: Final = "exp(sqrt(-2 * ln(1 - random())) * cos(2 * pi() * random()) * 0.6)"
_OF_ALL: Final = {"tenant": f"'{TENANT}'", "workflow": f"'{WORKFLOW}'", "kind": "'run'", "version": "version"}
_OF_STEP: Final = {**_OF_ALL, "execution_id": "id", "execution_ended_at": "make_timestamptz(ended)"}
_NOTHING: Final = {"BIGINT": "0", "DOUBLE": "0", "BIGINT[]": "[]", "MAP(VARCHAR, DOUBLE)": "MAP {}"}


def month(folder: Path, executions: int) -> None:
    """Write 30 days of parts and their catalog to `folder`, a node's analytics folder.

    Each execution has four steps. One in 20 is rate limited, one in 100 fails, and the version changes mid-month.
    """
    (folder / WORK_FOLDER).mkdir(parents=True, exist_ok=True)
    with contextlib.chdir(folder), contextlib.closing(connect()) as connection:
        spill_into(connection, WORK_FOLDER)
        connection.execute("SELECT setseed(0.33)")
        catalog = WritablePartCatalog(Path())
        with contextlib.closing(catalog.connection):
            for day in range(DAYS):
                _make_day(connection, day, range(executions * day // DAYS, executions * (day + 1) // DAYS))
                if (written := write_selected(connection, WORK_FOLDER, _selects())) is not None:
                    move_into_place(written)
                    with catalog.transaction():
                        catalog.add(written.part, written.numbers, written.workflows, UNTIL)


def _make_day(connection: Connection, day: int, numbers: range) -> None:
    def four(*medians_s: float) -> str:
        return "[" + ", ".join(f"round({median_s} * {_LOG_NORMAL}, 6)" for median_s in medians_s) + "]"

    connection.execute(
        f"""CREATE OR REPLACE TABLE made AS
        SELECT *, printf('00%012x%012x', ended // 1000 - 500, floor(random() * 2 ** 48)::BIGINT) AS id
        FROM (SELECT range + 1 AS number, {3 + day * 2 // DAYS} AS version,
          (({SINCE + day * DAY_S} + (range - $1 + random() * 0.999) / $3 * {DAY_S}) * 1e6)::BIGINT AS ended,
          {four(0.002, 0.04, 0.3, 0.08)} AS ran, {four(0.003, 0.003, 0.003, 0.003)} AS queued,
          CASE WHEN random() < 0.05 THEN round(0.5 * {_LOG_NORMAL}, 6) ELSE 0 END AS limited,
          random() < 0.01 AS has_failed
        FROM range($1, $2)) ORDER BY ended, id""",
        [numbers.start, numbers.stop, len(numbers)],
    )


def _selects() -> dict[str, str]:
    whole = "(list_sum(ran) + list_sum(queued) + limited)"
    after = "(coalesce(list_sum(ran[seq + 1:]) + list_sum(queued[seq + 1:]), 0) + if(seq < 3, limited, 0))"
    path = "['check', 'reserve', 'charge', 'ship']"
    executions = {
        **_OF_ALL,
        "id": "id",
        "number": "number",
        "status": "if(has_failed, 'failed', 'completed')",
        "accepted_at": f"make_timestamptz(ended - ({whole} * 1e6)::BIGINT)",
        "ended_at": "make_timestamptz(ended)",
        "duration_s": f"round({whole}, 6)",
        "queued_s": "round(list_sum(queued), 6)",
        "limited_s": "limited",
        "ran_s": "round(list_sum(ran), 6)",
        "attempts": "4",
        "path": path,
        "path_counts": "[1, 1, 1, 1]",
        "error_code": "if(has_failed, 'http_status', NULL)",
        "error_step": "if(has_failed, 'ship', NULL)",
        "wall_us": "list_sum(ran) * 1e6",
        "cpu_us": "list_sum(ran) * 2e4",
    }
    steps = {
        **_OF_STEP,
        "seq": "seq",
        "step": f"{path}[seq]",
        "type": "if(seq = 1, 'expression', 'http')",
        "attempt": "1",
        "status": "if(has_failed AND seq = 4, 'failed', 'completed')",
        "ready_at": "make_timestamptz(ended - "
        f"(({after} + ran[seq] + queued[seq] + if(seq = 3, limited, 0)) * 1e6)::BIGINT)",
        "ended_at": f"make_timestamptz(ended - ({after} * 1e6)::BIGINT)",
        "ran_s": "ran[seq]",
        "queued_s": "queued[seq]",
        "limited_s": "if(seq = 3, limited, 0)",
        "critical": "true",
        "node": "'n' || (1 + floor(random() * 3))::INTEGER",
        "queue": "'default'",
        "wall_us": "ran[seq] * 1e6",
        "cpu_us": "ran[seq] * 2e4",
    }
    waits = {
        **_OF_STEP,
        "seq": "3",
        "step": "'charge'",
        "waited_for": "'rate'",
        "began_at": "make_timestamptz(ended - ((limited + ran[3] + ran[4]) * 1e6)::BIGINT)",
        "ended_at": "make_timestamptz(ended - ((ran[3] + ran[4]) * 1e6)::BIGINT)",
        "duration_s": "limited",
        "critical": "true",
    }
    return {
        "executions": _select(EXECUTIONS, executions, "made"),
        "steps": _select(
            STEPS, steps, "(SELECT *, unnest([1, 2, 3, 4]) AS seq FROM made)"
        ),  # keeps the order
        "waits": _select(WAITS, waits, "made WHERE limited > 0"),
    }


def _select(table: TableSchema, given: Mapping[str, str], source: str) -> str:
    columns = ", ".join(
        f'({given.get(name) or _NOTHING.get(kind, "NULL")})::{kind} AS "{name}"'
        for name, kind, _ in table.columns
    )
    return f"SELECT {columns} FROM {source}"


async def measure(folder: Path, inquiry: AnalyticsQuery[Any] | None = None) -> dict[str, Any]:
    """Time one query on the data from `month`. The default is the time breakdown of the whole month."""
    reader = AnalyticsProcess(READER, folder)
    try:
        start_s = await _seconds_for(reader, folder, GetTimeBreakdown(InsightScope(WORKFLOW, 0, 1)))
        cpu_before_s = _cpu_s(reader.pid)
        took_s = await _seconds_for(
            reader, folder, inquiry or GetTimeBreakdown(InsightScope(WORKFLOW, SINCE, UNTIL))
        )
        return {
            "s": round(took_s, 2),
            "cpu_s": round(_cpu_s(reader.pid) - cpu_before_s, 2),
            "memory_peak_mb": _memory_peak_mb(reader.pid),
            "start_s": round(start_s, 2),
        }
    finally:
        await reader.stop()


async def _seconds_for(reader: AnalyticsProcess, folder: Path, inquiry: AnalyticsQuery[Any]) -> float:
    async with work_folder(folder) as work:
        job = ReaderRequest(msgspec.Raw(msgspec.msgpack.encode(inquiry)), str(work), TENANT, None, UNTIL)
        began = perf_counter()
        ended = await reader.run_job(job, inquiry.s_max)
        if ended.failure is not None:
            raise deserialize_error(ended.failure)
        return perf_counter() - began


def _cpu_s(pid: int | None) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _memory_peak_mb(pid: int | None) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024 // 10**6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--executions", type=int, default=5_000_000)
    parser.add_argument("--all", action="store_true")
    parser.add_argument("--keep", type=Path)
    parser.add_argument("--json", type=Path)
    options = parser.parse_args()
    whole = InsightScope(WORKFLOW, SINCE, UNTIL)
    queries: list[AnalyticsQuery[Any]] = [GetTimeBreakdown(whole)]
    if options.all:
        queries += [
            FindPaths(whole),
            CompareScopes(InsightScope(WORKFLOW, SINCE, UNTIL, 3), InsightScope(WORKFLOW, SINCE, UNTIL, 4)),
            FindAnomalies(WORKFLOW, UNTIL - 7 * DAY_S, UNTIL),
        ]
    with tempfile.TemporaryDirectory(dir=".") if options.keep is None else contextlib.nullcontext() as made:
        folder = Path(made or options.keep).absolute()
        if not (folder / CATALOG_FILE).exists():
            month(folder, options.executions)
        rows = {type(each).__name__: asyncio.run(measure(folder, each)) for each in queries}
    print_table(f"{options.executions:,} executions", list(rows.items()))
    if options.json:
        write_json(options.json, {"machine": machine(), "executions": options.executions, **rows})


if __name__ == "__main__":
    main()
