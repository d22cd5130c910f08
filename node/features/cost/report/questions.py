"""What the leader is asked about what was spent. It answers in portions, and others run in between.

Answers with amounts are JSON: billionths may have more than the 64 bits of msgpack's numbers.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from node.cluster.questions import Question
from node.coordinator.state.usage import DAY_S
from node.errors import TooLarge
from node.features.cost.pricing import Bill, Line, currency_of, priced_in_portions
from node.features.cost.report.inquiries import Charge
from node.features.cost.report.sums import By, Sum, Summing, Totals
from node.rights.judge import CLUSTER
from node.rights.permissions import Permission

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

__all__ = ["GetCost", "GetCostLines", "GetCostPeriod"]

cost_lines_max: Final = 100_000
"""Of what travels unsummed: the lines of one day of an export, and the charges that the tables split. Some 10 MB."""
unpriced_max: Final = 100
"""Of each sort that a report names: the largest."""
_CHARGES_AT_ONCE: Final = 1000
_METHOD: Final = "engine.prices"


class Scope(Struct, array_like=True, frozen=True):
    """Whose lines, of which days since 1970. The caller's rules narrow it further."""

    since: int | None = None  # None: `days` before the end
    until: int | None = None  # the last day; None: today
    days: int = 30
    tenant: str | None = None
    workflow: str | None = None


class Period(Struct, array_like=True, frozen=True):
    """The days of a scope, as the leader's clock has them."""

    since: int
    until: int
    kept_since: int  # rows of earlier days have been dropped
    as_of: float
    """The end of the minute under way. Nodes count up to it, so that reports within it have the same total."""
    currency: str


class Report(Struct, array_like=True, frozen=True):
    """The amounts of `sums` and of `charges` add up to the total."""

    period: Period
    totals: Totals
    has_idle: bool  # the caller may see it, and has asked for the whole cluster
    sums: list[Sum]
    charges: str  # for `SplitCharges`, unread on the way; "": there is nothing to split
    unpriced_nodes: list[tuple[str, float]]  # labels as JSON, seconds
    unpriced_kinds: list[str]
    unpriced_meters: list[tuple[str, float]]


class GetCostPeriod(Question[Period], frozen=True, tag=2):
    """Nothing is priced for it."""

    method = _METHOD
    asked_by = "any node"
    scope: Scope

    async def answer(self, leader: Coordinator) -> Period:
        return _period(leader, self.scope)


class GetCost(Question[str], frozen=True, tag=3):
    """A `Report`. Raises TooLarge."""

    method = _METHOD
    asked_by = "any node"
    scope: Scope
    by: By
    limit: int

    async def answer(self, leader: Coordinator) -> str:
        period, summing, nodes = _period(leader, self.scope), Summing(self.by), Bill()
        has_idle = _has_idle(leader, self.scope)
        async for portion in _seen(leader, self.scope, period):
            summing.add(portion.lines)
            nodes.add(Bill(unpriced_nodes=portion.unpriced_nodes))
            _check_size(len(summing.charges), "to split", "ask for fewer days, or for one tenant or workflow")
        sums: list[Sum] = []
        for some in summing.sums(self.limit):
            sums += some
            await asyncio.sleep(0)
        report = Report(
            period,
            summing.totals,
            has_idle,
            sums,
            await _encoded(list(summing.charges.values())),
            _largest(nodes.unpriced_nodes),
            sorted(summing.unpriced_kinds)[:unpriced_max],
            _largest(summing.unpriced_meters),
        )
        return msgspec.json.encode(report).decode()


class GetCostLines(Question[tuple[str, list[str]]], frozen=True, tag=4):
    """The currency, and arrays of `Line`s. Raises TooLarge."""

    method = _METHOD
    asked_by = "any node"
    scope: Scope

    async def answer(self, leader: Coordinator) -> tuple[str, list[str]]:
        period, arrays, count = _period(leader, self.scope), [], 0
        async for portion in _seen(leader, self.scope, period):
            arrays.append(msgspec.json.encode(portion.lines).decode())
            count += len(portion.lines)
            _check_size(count, "on one day", "export tenant by tenant")
        return period.currency, arrays


def _period(leader: Coordinator, scope: Scope) -> Period:
    now = leader.cluster_clock.now()
    today = int(now // DAY_S)
    until = max(today, scope.since or 0) if scope.until is None else scope.until
    since = max(0, until - scope.days + 1) if scope.since is None else scope.since
    kept_since = max(0, today - leader.state.limits.usage.keep_days + 1)
    return Period(since, until, kept_since, math.ceil(now / 60) * 60.0, currency_of(leader.state))


def _has_idle(leader: Coordinator, scope: Scope) -> bool:
    return scope.tenant is None and scope.workflow is None and leader.rights.may(Permission.CLUSTER, CLUSTER)


async def _seen(leader: Coordinator, scope: Scope, period: Period) -> AsyncIterator[Bill]:
    """Portions with what the caller asks for and may see, and with no sum of the cluster."""
    sees, has_idle = leader.rights.sees_in_all(), _has_idle(leader, scope)

    def is_seen(line: Line) -> bool:
        if line.is_idle:
            return has_idle
        is_asked = scope.tenant in (None, line.tenant) and scope.workflow in (None, line.workflow)
        return is_asked and (sees is None or sees(line.tenant, line.workflow))

    days = range(period.since, period.until + 1)
    async for portion in priced_in_portions(leader.state, period.as_of, days):
        unpriced = portion.unpriced_nodes if has_idle else {}
        yield Bill(list(filter(is_seen, portion.lines)), unpriced_nodes=unpriced)


async def _encoded(charges: list[Charge]) -> str:
    pieces = []
    for start in range(0, len(charges), _CHARGES_AT_ONCE):
        if some := [charge for charge in charges[start : start + _CHARGES_AT_ONCE] if charge.billionths]:
            pieces.append(msgspec.json.encode(some)[1:-1].decode())
        await asyncio.sleep(0)
    return f"[{','.join(pieces)}]" if pieces else ""


def _check_size(count: int, which: str, what_to_do: str) -> None:
    if count > cost_lines_max:
        raise TooLarge(
            f"there are over {cost_lines_max} amounts {which} (limit: cost_lines_max); {what_to_do}"
        )


def _largest(amounts: dict[str, float]) -> list[tuple[str, float]]:
    return heapq.nsmallest(unpriced_max, amounts.items(), key=lambda item: (-item[1], item[0]))
