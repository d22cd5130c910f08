"""Aggregates bill lines into a report. Every grouping adds up to the same total."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final, Literal

from msgspec import Struct

from node.features.cost.money import allocate_proportionally
from node.features.cost.pricing import BillLine
from node.features.cost.report.analytics_queries import CostAllocation, WorkflowCharge
from node.language.policies.resources import CPU, SLOTS

CostGrouping = Literal["workflow", "tenant", "day", "day,workflow", "tag", "step", "execution"]
CostLineKind = Literal["used", "rest", "untagged", "not_in_tables", "idle"]
TABLE_GROUPINGS: Final = ("tag", "step", "execution")
_CHUNK_SIZE: Final = 1000
_WEIGHT_SCALE: Final = 1_000_000

_Owner = tuple[str | None, str | None]
"""A (tenant, workflow) pair. A value is None if the report is not grouped by it."""


class CostReportLine(Struct, array_like=True, gc=False):
    """One line of a report. Fields that the report is not grouped by are None."""

    what: CostLineKind
    billionths: int
    day: int | None = None
    tenant: str | None = None
    workflow: str | None = None
    name: str | None = None  # The tag value, step or execution.
    count: int | None = None  # The number of lines that a `rest` line combines.


class CostTotals(Struct, array_like=True):
    """A report's totals in billionths. `idle`, `lost` and `meters` are disjoint parts of `whole`."""

    whole: int = 0
    idle: int = 0
    lost: int = 0
    meters: int = 0


class CostAggregator:
    """Accumulates the bill lines of one report, chunk by chunk."""

    def __init__(self, by: CostGrouping) -> None:
        self._by = by
        self.totals = CostTotals()
        self.unpriced_kinds: set[str] = set()
        self.unpriced_meters: dict[str, float] = {}
        self.node_usage: Counter[int | None] = Counter()  # the cost without meters and idle, by day or None
        self._idle: Counter[int | None] = Counter()
        self._used: dict[tuple[int | None, str | None, str | None], int] = {}
        # Replaces `_used` for groupings that need the analytics tables.
        self.charges: dict[tuple[int, str, str, str | None, str], WorkflowCharge] = {}

    def add(self, lines: Iterable[BillLine]) -> None:
        """Add a chunk of bill lines."""
        totals, by = self.totals, self._by
        by_day, by_workflow = by.startswith("day"), by.endswith("workflow")
        for line in lines:
            totals.whole += line.billionths
            if not line.is_priced:
                self._record_unpriced(line)
            day = line.day if by_day else None
            if line.is_idle:
                totals.idle += line.billionths
                self._idle[day] += line.billionths
                continue
            if not line.is_meter:
                self.node_usage[day] += line.billionths
            if line.is_lost:
                totals.lost += line.billionths
            elif line.is_meter:
                totals.meters += line.billionths
            if by in TABLE_GROUPINGS:
                self._charge(line)
            else:
                key = day, None if by == "day" else line.tenant, line.workflow if by_workflow else None
                self._used[key] = self._used.get(key, 0) + line.billionths

    def _record_unpriced(self, line: BillLine) -> None:
        if line.is_meter:
            self.unpriced_meters[line.what] = self.unpriced_meters.get(line.what, 0.0) + line.quantity
        else:
            self.unpriced_kinds.add(line.kind)

    def _charge(self, line: BillLine) -> None:
        key = line.day, line.tenant, line.workflow, None if line.is_meter else line.kind, line.counted
        known = self.charges.get(key)
        if known is None:
            known = self.charges[key] = WorkflowCharge(*key, 0.0, 0.0)
        known.billionths += line.billionths
        # Slots appear in both the CPU and memory lines. Count them once.
        if line.counted != SLOTS or line.what == CPU or line.is_meter:
            known.quantity += line.quantity

    def sums(self, limit: int) -> Iterator[list[CostReportLine]]:
        """Yield the `limit` most expensive groups over all days, then the rest, then idle cost.

        The lines come in chunks, some of which are empty.
        """
        keys = list(self._used)
        totals_by_owner: dict[_Owner, int] = {}
        for start in range(0, len(keys), _CHUNK_SIZE):
            for key in keys[start : start + _CHUNK_SIZE]:
                totals_by_owner[key[1:]] = totals_by_owner.get(key[1:], 0) + self._used[key]
            yield []
        owners, most_expensive = list(totals_by_owner), list[_Owner]()
        for start in range(0, len(owners), _CHUNK_SIZE):
            most_expensive += owners[start : start + _CHUNK_SIZE]
            most_expensive = heapq.nsmallest(
                limit, most_expensive, key=lambda who: (-totals_by_owner[who], who)
            )
            yield []
        shown: dict[_Owner, list[CostReportLine]] = {owner: [] for owner in most_expensive}
        rest: dict[int | None, CostReportLine] = {}
        for start in range(0, len(keys), _CHUNK_SIZE):
            for key in keys[start : start + _CHUNK_SIZE]:
                if key[1:] in shown:
                    shown[key[1:]].append(CostReportLine("used", self._used[key], *key))
                    continue
                others = rest.get(key[0]) or rest.setdefault(
                    key[0], CostReportLine("rest", 0, key[0], count=0)
                )
                others.billionths += self._used[key]
                others.count = (others.count or 0) + 1
            yield []
        yield from shown.values()
        yield [*rest.values(), *(CostReportLine("idle", amount, day) for day, amount in self._idle.items())]


def allocate_cost(billionths: int, shares: CostAllocation, *, by_tag: bool) -> list[CostReportLine]:
    """Split an amount exactly, in the proportions that the analytics tables returned."""
    sums = [
        CostReportLine("used", 0, name=each.name)
        if by_tag
        else CostReportLine("used", 0, None, each.tenant, each.workflow, each.name)
        for each in shares.found
    ]
    weights = [each.billionths for each in shares.found]
    further: list[tuple[CostReportLine, float]] = [
        (CostReportLine("rest", 0, count=shares.others), shares.rest),
        (CostReportLine("untagged", 0), shares.untagged),
        (CostReportLine("not_in_tables", 0), shares.lacking),
    ]
    for each, weight in further:
        if weight > 0:
            sums.append(each)
            weights.append(weight)
    for each, amount in zip(
        sums, allocate_proportionally(billionths, [round(w * _WEIGHT_SCALE) for w in weights]), strict=True
    ):
        each.billionths = amount
    return [each for each in sums if each.billionths or each.what in ("used", "rest")]
