"""Aggregates executions into counts and percentiles over time, and sums their usage. It does no I/O."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Final, Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from node.coordinator.state.cost.usage import DAY_S, UsageKey, UsageRow, sum_usages
from node.coordinator.state.executions.duration import duration_s
from node.language.messages import USAGE_AMOUNT_MAX, Usage
from node.schema.json_fields import After, Count, Doc, Seconds, Timestamp, schema_name

if TYPE_CHECKING:
    from node.features.executions.statistics.queries import GetUsage

WORKFLOWS_MAX: Final = 500
"""The most workflows in the statistics. Those with the most executions are included."""
_DEFAULT_DAYS: Final = 30  # Used if the query has no `since`.


class WorkflowStatistics(Struct, frozen=True, array_like=True, kw_only=True):
    """Summarizes the executions of one workflow that ended in a period. Durations cover the completed ones."""

    workflow_id: str
    completed: Count
    failed: Count
    others: Count  # cancelled and terminated
    p50_s: Seconds
    p95_s: Seconds
    p99_s: Seconds


@schema_name("Statistics")
class ExecutionStatistics(Struct, frozen=True, array_like=True, kw_only=True):
    """Execution counts in equal time buckets from `since` on.

    `is_sample` means that there were too many executions to read, so older ones are missing.
    """

    since: Timestamp
    part_s: Annotated[
        float, Doc("The length of one interval in seconds. Each list has one count per interval.")
    ]
    accepted: list[Count]
    completed: list[Count]
    failed: list[Count]
    workflows: Annotated[
        list[WorkflowStatistics],
        After("is_sample"),
        Doc(
            "Executions that ended in this period. The percentiles are computed from the `duration_s` of the "
            "completed ones."
        ),
    ]
    is_sample: Annotated[
        bool, Doc("True if there were too many executions, so that only the newest were counted.")
    ] = False
    truncated: Annotated[bool, Doc("Whether `workflows` omits those with the fewest executions.")] = False


GroupBy = Literal["workflow", "tenant", "day"]


class UsageLine(Struct, frozen=True, array_like=True, kw_only=True):
    """The usage totals of one group. Fields that it is not grouped by are None. `day` counts UTC days since 1970."""

    day: int | None = None
    tenant: str | None = None
    workflow_id: str | None = None
    executions: int = 0
    attempts: int = 0
    usage: Usage = Usage()


class UsageReport(Struct, frozen=True, array_like=True, kw_only=True):
    """The usage on the days from `since` to `until`, inclusive.

    `lines` are in date order if they are grouped by day, and otherwise busiest first. `total` also includes the lines
    that the limit cuts off.
    """

    since: int
    until: int
    lines: list[UsageLine]
    total: UsageLine


class ExecutionTiming(NamedTuple):
    """The fields of an execution that statistics need. `finished_at` is 0 until it has ended."""

    workflow_id: str
    status: str
    created_at: float
    finished_at: float


def compute_statistics(
    executions: Iterable[ExecutionTiming], *, since: float, window_s: float, parts: int, is_sample: bool
) -> ExecutionStatistics:
    """Return the statistics of the `window_s` seconds that start at `since`."""
    part_s = window_s / parts
    accepted, completed, failed = [0] * parts, [0] * parts, [0] * parts
    status_counts: dict[str, dict[str, int]] = defaultdict(lambda: defaultdict(int))
    durations_s: dict[str, list[float]] = defaultdict(list)
    by_status = {"completed": completed, "failed": failed}

    def count(buckets: list[int], moment: float) -> bool:
        if not since <= moment <= since + window_s:
            return False
        buckets[min(int((moment - since) / part_s), parts - 1)] += 1
        return True

    for execution in executions:
        count(accepted, execution.created_at)
        if not execution.finished_at or not count(
            by_status.get(execution.status, [0] * parts), execution.finished_at
        ):
            continue
        status_counts[execution.workflow_id][execution.status] += 1
        if execution.status == "completed":
            durations_s[execution.workflow_id].append(duration_s(execution.created_at, execution.finished_at))
    busiest = sorted(status_counts, key=lambda name: (-sum(status_counts[name].values()), name))[
        :WORKFLOWS_MAX
    ]
    return ExecutionStatistics(
        since=since,
        part_s=part_s,
        accepted=accepted,
        completed=completed,
        failed=failed,
        workflows=[
            _workflow_statistics(name, status_counts[name], sorted(durations_s[name])) for name in busiest
        ],
        is_sample=is_sample,
        truncated=len(status_counts) > len(busiest),
    )


def _workflow_statistics(
    name: str, status_counts: dict[str, int], durations_s: Sequence[float]
) -> WorkflowStatistics:
    completed, failed = status_counts["completed"], status_counts["failed"]
    return WorkflowStatistics(
        workflow_id=name,
        completed=completed,
        failed=failed,
        others=sum(status_counts.values()) - completed - failed,
        p50_s=percentile(durations_s, 0.5),
        p95_s=percentile(durations_s, 0.95),
        p99_s=percentile(durations_s, 0.99),
    )


def percentile(ordered: Sequence[float], part: float) -> float:
    """Return a percentile, interpolated like `quantile_cont` in analytics. Return 0 if there are no values."""
    if not ordered:
        return 0.0
    position = part * (len(ordered) - 1)
    low, high = ordered[math.floor(position)], ordered[math.ceil(position)]
    return round(low + (high - low) * (position % 1), 6)


def build_usage_report(rows: Mapping[UsageKey, UsageRow], query: GetUsage, now: float) -> UsageReport:
    """Build the report for a usage query from the daily totals."""
    until = int(now // DAY_S) if query.until is None else query.until
    since = until - _DEFAULT_DAYS + 1 if query.since is None else query.since
    groups: dict[tuple[int | None, str | None, str | None], list[UsageRow]] = {}
    for (day, tenant, workflow_id), row in rows.items():
        if since <= day <= until and query.tenant in (None, tenant) and query.workflow in (None, workflow_id):
            group = {
                "day": (day, None, None),
                "tenant": (None, tenant, None),
                "workflow": (None, tenant, workflow_id),
            }[query.by]
            groups.setdefault(group, []).append(row)
    lines = [_sum_group(group, found) for group, found in groups.items()]
    total = _sum_group((None, None, None), [row for found in groups.values() for row in found])
    return UsageReport(since=since, until=until, lines=_first_lines(lines, query), total=total)


def merge_usage_reports(reports: list[UsageReport], query: GetUsage) -> UsageReport:
    """Combine the reports of several partitions."""
    groups: dict[tuple[int | None, str | None, str | None], list[UsageLine]] = {}
    for report in reports:
        for line in report.lines:
            groups.setdefault((line.day, line.tenant, line.workflow_id), []).append(line)
    lines = _first_lines([*map(_sum_lines, groups.values())], query)
    return replace(reports[0], lines=lines, total=_sum_lines([report.total for report in reports]))


def _first_lines(lines: list[UsageLine], query: GetUsage) -> list[UsageLine]:
    if query.by == "day":
        lines.sort(key=lambda line: line.day or 0)
    else:
        lines.sort(key=lambda line: (-line.usage.wall_us, line.tenant, line.workflow_id))
    return lines[: query.limit]


def _sum_lines(lines: list[UsageLine]) -> UsageLine:
    return replace(
        lines[0],
        executions=sum(line.executions for line in lines),
        attempts=sum(line.attempts for line in lines),
        usage=sum_usages(line.usage for line in lines),
    )


def _sum_group(group: tuple[int | None, str | None, str | None], rows: list[UsageRow]) -> UsageLine:
    day, tenant, workflow_id = group
    return UsageLine(
        day=day,
        tenant=tenant,
        workflow_id=workflow_id,
        executions=sum(row.executions for row in rows),
        attempts=sum(row.attempts for row in rows),
        usage=sum_usages(map(_usage, rows)),
    )


def _usage(row: UsageRow) -> Usage:
    sums = (row.wall_us, row.cpu_us, row.memory_peak_bytes, row.bytes_in, row.bytes_out, row.calls)
    elapsed, cpu, memory, bytes_in, bytes_out, calls = [min(int(each), USAGE_AMOUNT_MAX) for each in sums]
    return Usage(elapsed, cpu, memory, bytes_in, bytes_out, calls)
