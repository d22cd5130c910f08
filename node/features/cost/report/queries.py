"""Leader queries for cost reports. They work in chunks, and yield to other tasks in between.

Responses with amounts are JSON, because billionths can exceed the 64 bits of a msgpack integer.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from node.authorization.evaluator import CLUSTER
from node.authorization.permissions import Permission
from node.cluster.rpc.queries import Query
from node.coordinator.state.cost.usage import DAY_S
from node.errors import TooLarge
from node.features.cost.pricing import Bill, BillLine, compute_bill_in_chunks, currency_of
from node.features.cost.report.aggregation import CostAggregator, CostGrouping, CostReportLine, CostTotals
from node.features.cost.report.analytics_queries import WorkflowCharge

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["GetCost", "GetCostLines", "GetCostPeriod"]

cost_lines_max: Final = 100_000
"""The most unaggregated items in a response, about 10 MB.

It applies to one day's lines of an export, and to the charges that the analytics tables allocate.
"""
unpriced_max: Final = 100
"""The most unpriced nodes, classes or meters that a report lists. The largest nodes and meters come first."""
_CHARGES_PER_CHUNK: Final = 1000
_METHOD: Final = "engine.prices"


class CostScope(Struct, array_like=True, frozen=True):
    """Selects bill lines by day (counted from 1970), tenant and workflow. The caller's policies narrow it further."""

    since: int | None = None  # None selects `days` days up to `until`.
    until: int | None = None  # The last day, or None for today.
    days: int = 30
    tenant: str | None = None
    workflow: str | None = None


class CostPeriod(Struct, array_like=True, frozen=True):
    """The days of a scope, resolved with the leader's clock."""

    since: int
    until: int
    kept_since: int  # Rows of earlier days have been deleted.
    as_of: float
    """The end of the current minute. Node time is counted up to it, so all reports in that minute have the
    same total.
    """
    currency: str


class CostReport(Struct, array_like=True, frozen=True):
    """A cost report. The amounts in `sums` and `charges` together add up to the total."""

    period: CostPeriod
    totals: CostTotals
    has_idle: bool  # The caller requested the whole cluster, and may see idle cost.
    sums: list[CostReportLine]
    charges: str  # Passed to `SplitCharges` without decoding. "" if there is nothing to split.
    unpriced_nodes: list[tuple[str, float]]  # (labels as JSON, seconds)
    unpriced_kinds: list[str]
    unpriced_meters: list[tuple[str, float]]
    node_usage: list[tuple[int | None, int]] = []  # See `CostAggregator`.


class GetCostPeriod(Query[CostPeriod], frozen=True, tag=2):
    """Resolves the period of a scope, without computing any cost."""

    method = _METHOD
    allowed_callers = "any node"
    scope: CostScope

    async def execute(self, leader: Coordinator) -> CostPeriod:
        return _period(leader, self.scope)


class GetCost(Query[str], frozen=True, tag=3):
    """Returns a `CostReport` as JSON. Raises TooLarge."""

    method = _METHOD
    allowed_callers = "any node"
    is_cross_region = True
    scope: CostScope
    by: CostGrouping
    limit: int

    async def execute(self, leader: Coordinator) -> str:
        period, aggregator, nodes = _period(leader, self.scope), CostAggregator(self.by), Bill()
        has_idle = _has_idle(leader, self.scope)
        async for chunk in _visible_chunks(leader, self.scope, period):
            aggregator.add(chunk.lines)
            nodes.add(Bill(unpriced_nodes=chunk.unpriced_nodes))
            _check_size(
                len(aggregator.charges), "to split", "request fewer days, or a single tenant or workflow"
            )
        sums: list[CostReportLine] = []
        for batch in aggregator.sums(self.limit):
            sums += batch
            await asyncio.sleep(0)
        report = CostReport(
            period,
            aggregator.totals,
            has_idle,
            sums,
            await _encode_charges(list(aggregator.charges.values())),
            _largest(nodes.unpriced_nodes),
            sorted(aggregator.unpriced_kinds)[:unpriced_max],
            _largest(aggregator.unpriced_meters),
            list(aggregator.node_usage.items()),
        )
        return msgspec.json.encode(report).decode()


class GetCostLines(Query[tuple[str, list[str]]], frozen=True, tag=4):
    """Returns the currency, and JSON arrays of `BillLine`. Raises TooLarge."""

    method = _METHOD
    allowed_callers = "any node"
    is_cross_region = True
    scope: CostScope

    async def execute(self, leader: Coordinator) -> tuple[str, list[str]]:
        period, arrays, count = _period(leader, self.scope), [], 0
        async for chunk in _visible_chunks(leader, self.scope, period):
            arrays.append(msgspec.json.encode(chunk.lines).decode())
            count += len(chunk.lines)
            _check_size(count, "on one day", "export one tenant at a time")
        return period.currency, arrays


def _period(leader: Coordinator, scope: CostScope) -> CostPeriod:
    now = leader.cluster_clock.now()
    today = int(now // DAY_S)
    until = max(today, scope.since or 0) if scope.until is None else scope.until
    since = max(0, until - scope.days + 1) if scope.since is None else scope.since
    kept_since = max(0, today - leader.state.limits.usage.keep_days + 1)
    return CostPeriod(since, until, kept_since, math.ceil(now / 60) * 60.0, currency_of(leader.state))


def _has_idle(leader: Coordinator, scope: CostScope) -> bool:
    return (
        scope.tenant is None and scope.workflow is None and leader.authorizer.may(Permission.CLUSTER, CLUSTER)
    )


async def _visible_chunks(leader: Coordinator, scope: CostScope, period: CostPeriod) -> AsyncIterator[Bill]:
    """Yield partial bills with only the lines that the caller requested and may see, and no cluster totals."""
    sees, has_idle = leader.authorizer.cross_tenant_visibility_filter(), _has_idle(leader, scope)

    def is_visible(line: BillLine) -> bool:
        if line.is_idle:
            return has_idle
        is_requested = scope.tenant in (None, line.tenant) and scope.workflow in (None, line.workflow)
        return is_requested and (sees is None or sees(line.tenant, line.workflow))

    days = range(period.since, period.until + 1)
    async for chunk in compute_bill_in_chunks(leader.state, period.as_of, days):
        unpriced = chunk.unpriced_nodes if has_idle else {}
        yield Bill(list(filter(is_visible, chunk.lines)), unpriced_nodes=unpriced)


async def _encode_charges(charges: list[WorkflowCharge]) -> str:
    pieces = []
    for start in range(0, len(charges), _CHARGES_PER_CHUNK):
        if batch := [charge for charge in charges[start : start + _CHARGES_PER_CHUNK] if charge.billionths]:
            pieces.append(msgspec.json.encode(batch)[1:-1].decode())
        await asyncio.sleep(0)
    return f"[{','.join(pieces)}]" if pieces else ""


def _check_size(count: int, which: str, what_to_do: str) -> None:
    if count > cost_lines_max:
        raise TooLarge(
            f"there are over {cost_lines_max} amounts {which} (limit: cost_lines_max); {what_to_do}"
        )


def _largest(amounts: dict[str, float]) -> list[tuple[str, float]]:
    return heapq.nsmallest(unpriced_max, amounts.items(), key=lambda item: (-item[1], item[0]))
