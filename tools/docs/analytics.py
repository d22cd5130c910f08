"""Generates the columns in docs/reference/analytics-tables.md: `python -m tools.docs.analytics`.

Names and types come from the schema. A column without a description here is an error.
"""

from __future__ import annotations

import re
import textwrap
from pathlib import Path
from typing import Final

from node.features.analytics.schema import TABLES

DOCS: Final = Path(__file__).parents[2] / "docs"
DOCUMENT: Final = DOCS / "reference" / "analytics-tables.md"
_REGION: Final = re.compile(r"(<!-- columns -->\n).*?(<!-- end of columns -->)", re.DOTALL)

_INTRODUCTIONS: Final = {
    "executions": "The `executions` table has one row for each finished execution. Five columns show how the "
    "time on the critical path was spent: `queued_s`, `limited_s`, `waited_s`, `ran_s` and `retried_s`. Their "
    "sum is `duration_s`. The resource usage columns, such as `wall_us` and `cpu_us`, include every step "
    "attempt, even those that are not on the critical path.",
    "steps": "The `steps` table has one row for each attempt of a step. The cluster can send several steps "
    "to a worker as one task. Each step still has its own row, but `queued_s`, `limited_s` and resource usage "
    "(such as `cpu_us`) are measured for the whole task. These values appear only in the row of the last step "
    "that ran in the task.",
    "waits": "The `waits` table has one row for each time that an execution or step waited for anything other "
    "than a worker.",
}
_SHARED: Final = {
    "execution_id": "`executions.id`",
    "execution_ended_at": "`executions.ended_at`",
    "tenant": "Tenant",
    "workflow": "Workflow ID; empty if the definition has none",
    "version": "Registered version on which the execution ended",
    "kind": "`run`, `trial` (test run) or `imported` (case of an imported event log)",
    "step": "Step ID",
    "ended_at": "End time",
    "duration_s": "Time from start to end",
    "queued_s": "Time waiting for a worker, including dispatch and report",
    "limited_s": "Time waiting for a concurrency limit, rate limit or circuit breaker",
    "waited_s": "Time waiting for a timer, signal, child execution or pause",
    "critical": "Whether the row is on the critical path",
    "error_code": "Error code, if any",
    "wall_us": "Time in a runner, in microseconds",
    "cpu_us": "CPU time, in microseconds",
    "memory_peak_bytes": "Peak runner memory; 0 if too brief to measure",
    "bytes_in": "Size of step inputs",
    "bytes_out": "Size of step results",
    "calls": "Requests of `http` steps",
}
_COLUMNS: Final = {
    "executions": {
        "id": "Execution ID",
        "number": "Position in the cluster's order of acceptance; changes on a retry",
        "status": "`completed`, `failed`, `cancelled` or `terminated`",
        "accepted_at": "Time at which the cluster accepted the execution",
        "ended_at": "End time; the last one after a retry",
        "duration_s": "The execution's [duration](../concepts/executions.md#duration), from acceptance to end",
        "ran_s": "Running time",
        "retried_s": "Time in failed attempts and until the next attempt",
        "attempts": "Number of rows in `steps`",
        "retries": "Retries of the whole execution, and reopenings to compensate",
        "path": "Steps of the normal flow in start order; steps in a loop appear once",
        "path_counts": "Runs of each step in `path`, without retries",
        "error_step": "Step that caused the failure",
        "parent": "ID of the parent execution",
        "origin": "ID of the execution that was forked",
        "started_by": "Schedule, webhook or trigger that started the execution",
        "label": "Version label that the start used",
        "priority": "Priority at the start",
        "tags": "Tags: `tags['shop']`",
        "facts": "Facts as strings: `facts['country']`",
        "figures": "Numeric facts: `figures['amount']`",
        "migrated_from": "Version on which the execution started; NULL unless it was migrated",
        "withheld": "Facts, and `steps.input_hash`, that are NULL because of "
        "[encrypted data](../guides/analytics.md#personal-data)",
        "compensated": "Whether compensations ran after a failure or a cancellation",
    },
    "steps": {
        "version": "Registered version on which the attempt ended, even if the execution migrated later",
        "seq": "Position in the order in which the execution's attempts became ready, from 1",
        "type": "Step type; NULL if a migration removed the step",
        "loop_path": "Item index in each enclosing loop, from 0",
        "attempt": "Attempt number, from 1",
        "status": "`completed`, `retried` (failed, and another attempt followed), `failed`, `dead_letter` or "
        "`stopped`",
        "ready_at": "Time at which the task became ready to run",
        "ran_s": "Running time; for a loop, without the items that have their own rows",
        "retried_s": "Time from a failure to the next attempt or the dead letter's resolution",
        "node": "Node that ran the attempt",
        "queue": "Task queue",
        "items": "Number of items in a loop",
        "node_class": "The node's `class` label, or empty",
        "occupied": "Amount × seconds of `slots`, or of the resources in `reserved`",
        "reserved": "Reserved `cpu`, `memory` (GiB) and custom resources",
        "meters": "Amounts passed to `ctx.meter`",
        "lost": "Whether the runner or node was lost before a result",
        "occupied_by_class": "`occupied` by node class, if several were used; otherwise empty",
        "in_summed_loop": "Whether the attempt is in a summarized loop",
        "input_hash": "Hash of a read step's request; NULL if values are encrypted",
        "phase": "`compensation` or `finally`; NULL in the normal flow",
    },
    "waits": {
        "version": "Registered version on which the wait ended, even if the execution migrated later",
        "seq": "`steps.seq` of the attempt; NULL if the whole execution waited",
        "waited_for": "Limits: `slot`, `rate`, `breaker`, `gate` (before the first step). Events: `timer`, "
        "`signal`, `child`, `pause`, `breakpoint`, `cleanup` (a child's compensations, or an in-doubt write). "
        "Retries: `backoff`, `dead_letter`, `retry` (of the execution)",
        "name": "Signal name, or ID of the child execution",
        "began_at": "Start time",
    },
}


def renewed(text: str) -> str:
    """Return the page with the current columns."""
    lines = []
    described: set[str] = set()
    for table in TABLES:
        descriptions = _SHARED | _COLUMNS[table.name]
        lines += [f"### {table.name}", "", textwrap.fill(_INTRODUCTIONS[table.name], 120), ""]
        lines += ["| column | type | description |", "| --- | --- | --- |"]
        rows = {name: f"| `{name}` | {kind} | {descriptions[name]} |" for name, kind, _ in table.columns}
        lines += [*(row for row in rows.values() if row not in described), ""]
        if repeated := [f"`{name}`" for name, row in rows.items() if row in described]:
            note = f"The table also has these columns, which are described above: {', '.join(repeated)}."
            lines += [textwrap.fill(note, 120), ""]
        described.update(rows.values())
    return _REGION.sub(lambda found: found[1] + "\n".join(lines) + found[2], text)


if __name__ == "__main__":
    DOCUMENT.write_text(renewed(DOCUMENT.read_text()))
