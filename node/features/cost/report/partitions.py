"""Combines the bills of several partitions.

Each partition prices its own usage, and regards the rest of every node as idle. The cluster's idle cost is that of
`default`, which counts all nodes, minus what the other partitions have used.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from node.cluster.partitions.directory import DEFAULT_PARTITION
from node.features.cost.pricing import BillLine
from node.features.cost.report.aggregation import CostReportLine, CostTotals
from node.features.cost.report.queries import CostReport, unpriced_max

_KINDS_IN_ORDER = ("used", "rest", "untagged", "not_in_tables", "idle")


def merge_reports(reports: Mapping[str, CostReport], limit: int) -> CostReport:
    """Return one report with the `limit` most expensive groups. The reports' charges must be in their `sums`."""
    first, *others = reports.values()
    if not others:
        return first
    used_elsewhere: Counter[int | None] = Counter()
    meters: Counter[str] = Counter()
    for name, report in reports.items():
        meters.update(dict(report.unpriced_meters))
        if name != DEFAULT_PARTITION:
            used_elsewhere.update(dict(report.node_usage))
    idle = [
        replace(line, billionths=max(line.billionths - used_elsewhere[line.day], 0))
        for line in first.sums
        if line.what == "idle"
    ]
    used = [line for report in reports.values() for line in report.sums if line.what != "idle"]
    each = [report.totals for report in reports.values()]
    idle_total = sum(line.billionths for line in idle)
    totals = CostTotals(
        sum(part.whole - part.idle for part in each) + idle_total,
        idle_total,
        sum(part.lost for part in each),
        sum(part.meters for part in each),
    )
    return replace(
        first,
        totals=totals,
        sums=_merge_lines(used, limit) + idle,
        unpriced_kinds=sorted({kind for report in reports.values() for kind in report.unpriced_kinds}),
        unpriced_meters=meters.most_common(unpriced_max),
    )


def _merge_lines(lines: Sequence[CostReportLine], limit: int) -> list[CostReportLine]:
    by_owner: Counter[tuple[str | None, ...]] = Counter()
    for line in lines:
        if line.what == "used":
            by_owner[line.tenant, line.workflow, line.name] += line.billionths
    ranks = {owner: rank for rank, (owner, _) in enumerate(by_owner.most_common(limit))}
    merged: dict[tuple[object, ...], CostReportLine] = {}
    for line in lines:
        part = line
        if line.what == "used" and (line.tenant, line.workflow, line.name) not in ranks:
            part = CostReportLine("rest", line.billionths, line.day, count=1)
        known = merged.setdefault(
            (part.what, part.day, part.tenant, part.workflow, part.name),
            replace(part, billionths=0, count=None),
        )
        known.billionths += part.billionths
        if part.count is not None:
            known.count = (known.count or 0) + part.count
    return sorted(
        merged.values(),
        key=lambda line: (
            _KINDS_IN_ORDER.index(line.what),
            ranks.get((line.tenant, line.workflow, line.name), 0),
        ),
    )


def merge_bill_lines(bills: Mapping[str, list[BillLine]]) -> list[BillLine]:
    """Return the lines of all partitions, with the idle cost only once."""
    first, *others = bills.values()
    used = [line for lines in others for line in lines if not line.is_idle]
    used_elsewhere: Counter[tuple[int, str, str]] = Counter()
    for line in used:
        if not line.is_meter:
            used_elsewhere[line.day, line.kind, line.what] += line.billionths
    for line in first:
        if line.is_idle and (amount := min(used_elsewhere[line.day, line.kind, line.what], line.billionths)):
            line.quantity *= 1 - amount / line.billionths
            line.billionths -= amount
    return first + used
