"""Quantities times prices. Nothing here is stored, and nothing reads a clock.

All nodes of one kind and day are a pool. Of each part of what the pool costs, a usage row has the fraction

    reserved / offered  +  seconds of slots / seconds of slots that were offered

where slots have no share of countable parts. Fractions that add up to more than 1 are all scaled down; what they leave
is idle. Amounts are rounded down to billionths and the rest goes to idle, or in a full pool to the largest line, so the
lines add up exactly and none depends on the order of the rows.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from fractions import Fraction
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.coordinator.state.node_time import NodeTimeKey, labels_in, labels_text
from node.coordinator.state.prices import Chooser, Prices, price_list_of
from node.coordinator.state.usage import Quantities, UsageKey, UsageRow, kind_of
from node.features.cost.money import ONE, amount_of, shared_out
from node.sites import own_labels
from workflow.resources import CPU, MEMORY, NODES, SLOTS

if TYPE_CHECKING:
    from node.coordinator.state.state import State

HOUR_S: Final = 3600
PORTION: Final = 200
"""Rows, or lines, between two chances to let others run: about a millisecond."""
_FINE: Final = 1_000_000_000
"""Quantities are summed as whole numbers of so many to one: sums of floats depend on their order."""
_OF_SLOTS: Final = (CPU, MEMORY)


class Line(Struct, array_like=True, gc=False):
    """What a workflow, or nobody, has had of one thing on one day."""

    day: int
    tenant: str  # "": idle, or one of too many to tell apart
    workflow: str  # the same
    kind: str  # of node; "" for a meter, and for nodes without a `class`
    what: str  # a part of the nodes' price, or a meter
    quantity: float  # of `counted`: amount times seconds; of a meter its units
    billionths: int
    counted: str  # `what`, or `slots` where these have the part
    is_meter: bool = False
    is_lost: bool = False
    is_idle: bool = False
    is_priced: bool = True  # False: the meter has no price, or some nodes of the pool have none

    @property
    def amount(self) -> Decimal:
        """With nine digits behind the point."""
        return amount_of(self.billionths)


@dataclass(slots=True)
class Bill:
    """Of a whole one: sum of `lines` = `nodes_cost` + `meters_cost`."""

    lines: list[Line] = field(default_factory=list)
    nodes_billionths: int = 0
    meters_billionths: int = 0
    unpriced_nodes: dict[str, float] = field(default_factory=dict)  # their labels as JSON -> seconds

    @property
    def nodes_cost(self) -> Decimal:
        """Hours times prices, whatever ran."""
        return amount_of(self.nodes_billionths)

    @property
    def meters_cost(self) -> Decimal:
        """Units times prices."""
        return amount_of(self.meters_billionths)

    def add(self, portion: Bill) -> None:
        """Take over all of it."""
        self.lines += portion.lines
        self.nodes_billionths += portion.nodes_billionths
        self.meters_billionths += portion.meters_billionths
        for labels, seconds in portion.unpriced_nodes.items():
            self.unpriced_nodes[labels] = self.unpriced_nodes.get(labels, 0.0) + seconds


def currency_of(state: State) -> str:
    """Empty without a price list."""
    return price_list_of(state).prices.currency


def priced(state: State, now: float, days: range) -> Bill:
    """All at once. On an event loop take `priced_in_portions`."""
    return whole(_portions_of(state, now, days))


async def priced_in_portions(state: State, now: float, days: range) -> AsyncIterator[Bill]:
    """Small bills that together are that of `priced`; others run in between, and may change the state.

    Each row is read once, so the lines add up all the same."""
    for portion in _portions_of(state, now, days):
        yield portion
        await asyncio.sleep(0)


def whole(bills: Iterator[Bill]) -> Bill:
    """Of portions."""
    bill = Bill()
    for portion in bills:
        bill.add(portion)
    return bill


def portions(
    prices: Prices, usage: Mapping[UsageKey, UsageRow], nodes: Mapping[NodeTimeKey, Quantities], days: range
) -> Iterator[Bill]:
    """The same of plain rows, day after day. Some portions are empty."""
    by_day: dict[int, tuple[list[NodeTimeKey], list[UsageKey]]] = {}
    keys = list(usage)
    for node_key in nodes:
        if node_key[0] in days:
            by_day.setdefault(node_key[0], ([], []))[0].append(node_key)
    for start in range(0, len(keys), 20 * PORTION):
        yield Bill()
        for key in keys[start : start + 20 * PORTION]:
            if key[0] in days:
                (by_day.get(key[0]) or by_day.setdefault(key[0], ([], [])))[1].append(key)
    chooser = Chooser(prices)
    for number, (node_keys, usage_keys) in sorted(by_day.items()):
        day = _Day(number, chooser)
        for start in range(0, len(node_keys), PORTION // 10):
            yield day.pay({key: nodes[key] for key in node_keys[start : start + PORTION // 10]})
        for start in range(0, len(usage_keys), PORTION):
            yield day.read(usage, usage_keys[start : start + PORTION])
        for pool in day.pools.values():
            for part in pool.parts.values():
                yield from part.split()


def _portions_of(state: State, now: float, days: range) -> Iterator[Bill]:
    nodes = state.node_time.until(state.membership.members.values(), now)
    return portions(price_list_of(state).prices, state.usage.rows, nodes, days)


class _Pool:
    """The nodes of one kind on one day."""

    def __init__(self, day: int, kind: str) -> None:
        self.day, self.kind = day, kind
        self.offered: dict[str, int] = {}
        self.parts = {name: _Part(self, name) for name in _OF_SLOTS}
        self.is_priced = True


class _Part:
    """One part of what a pool costs, and those who have had some of it."""

    def __init__(self, pool: _Pool, name: str) -> None:
        self._pool, self._name = pool, name
        self.cost = 0
        self._lines: list[Line] = []  # until they are split, `billionths` has the quantity in _FINE
        self._used = {name: 0, SLOTS: 0}

    def claim(self, key: UsageKey, counted: str, quantity: float, is_lost: bool) -> None:
        fine, pool = round(quantity * _FINE), self._pool
        if fine > 0:
            self._used[counted] += fine
            self._lines.append(
                Line(
                    *key,
                    pool.kind,
                    self._name,
                    quantity,
                    fine,
                    counted,
                    False,
                    is_lost,
                    False,
                    pool.is_priced,
                )
            )

    def split(self) -> Iterator[Bill]:
        pool, name = self._pool, self._name
        own, slots = pool.offered.get(name, 0), pool.offered.get(SLOTS, 0)
        # Both fractions over one denominator. What was not offered at all has no share.
        there = (own or 1) * (slots or 1)
        weight = {name: (slots or 1) if own else 0, SLOTS: (own or 1) if slots else 0}
        used = sum(fine * weight[counted] for counted, fine in self._used.items())
        over, left = max(used, there), self.cost
        largest: Line | None = None
        for start in range(0, len(self._lines), 5 * PORTION):
            lines = []
            for line in self._lines[start : start + 5 * PORTION]:
                line.billionths = self.cost * line.billionths * weight[line.counted] // over
                left -= line.billionths
                if largest is None:
                    largest = line
                elif line.billionths >= largest.billionths and _rank(line) > _rank(largest):
                    lines.append(largest)
                    largest = line
                else:
                    lines.append(line)
            yield Bill(lines)
        self._lines = []
        last = [] if largest is None else [largest]
        if used >= there:
            last[0].billionths += left
        elif left:
            counted = name if own or name not in _OF_SLOTS else SLOTS
            quantity = pool.offered.get(counted, 0) * (there - used) / there / _FINE
            idle = Line(pool.day, "", "", pool.kind, name, quantity, left, counted, is_idle=True)
            idle.is_priced = pool.is_priced
            last.append(idle)
        yield Bill(last)


def _rank(line: Line) -> tuple[int, str, str, str, bool]:
    return line.billionths, line.tenant, line.workflow, line.counted, line.is_lost


class _Day:
    """First all nodes are paid for, then the usage is read."""

    def __init__(self, day: int, chooser: Chooser) -> None:
        self._day, self._chooser = day, chooser
        self.pools: dict[str, _Pool] = {}
        self._per_unit: dict[str, tuple[int, int] | None] = {}  # of a meter: billionths, as a fraction

    def pay(self, nodes: Mapping[NodeTimeKey, Quantities]) -> Bill:
        bill = Bill()
        for key, has in nodes.items():
            labels, seconds = labels_in(key), has.get(NODES, 0.0)
            kind = kind_of(labels)
            pool = self.pools.get(kind) or self.pools.setdefault(kind, _Pool(self._day, kind))
            for name, quantity in has.items():
                pool.offered[name] = pool.offered.get(name, 0) + round(quantity * _FINE)
            price = self._chooser.node(labels, self._day)
            if price is None:
                pool.is_priced = False
                shown = labels_text(own_labels(labels))
                bill.unpriced_nodes[shown] = bill.unpriced_nodes.get(shown, 0.0) + seconds
                continue
            cost = round(Fraction(price.per_hour) * Fraction(seconds) * ONE / HOUR_S)
            bill.nodes_billionths += cost
            names = sorted(price.parts)
            shares = shared_out(cost, [int(Decimal(price.parts[name]) * ONE) for name in names])
            for name, share in zip(names, shares, strict=True):
                (pool.parts.get(name) or pool.parts.setdefault(name, _Part(pool, name))).cost += share
        return bill

    def read(self, usage: Mapping[UsageKey, UsageRow], keys: list[UsageKey]) -> Bill:
        """The lines of meters. Those of nodes wait in their parts."""
        bill = Bill()
        for key in keys:
            if (row := usage.get(key)) is None:  # its day has been dropped meanwhile
                continue
            for kind, occupied in row.occupied.items():
                if (pool := self.pools.get(kind)) is not None:
                    _claim(pool, key, occupied, row.lost.get(kind))
            for name, units in row.meters.items():
                bill.lines.append(self._metered(key, name, units))
        bill.meters_billionths = sum([line.billionths for line in bill.lines])
        return bill

    def _metered(self, key: UsageKey, name: str, units: float) -> Line:
        if name not in self._per_unit:
            price = self._chooser.meter(name, self._day)
            self._per_unit[name] = (
                (Fraction(price.price) * ONE / price.per).as_integer_ratio() if price else None
            )
        if (per_unit := self._per_unit[name]) is None:
            return Line(*key, "", name, units, 0, name, True, is_priced=False)
        above, below = units.as_integer_ratio()
        above, below = above * per_unit[0], below * per_unit[1]
        return Line(*key, "", name, units, (2 * above + below) // (2 * below), name, True)


def _claim(pool: _Pool, key: UsageKey, occupied: Quantities, lost: Quantities | None) -> None:
    for counted, quantity in occupied.items():
        gone = lost.get(counted, 0.0) if lost else 0.0
        for name in _OF_SLOTS if counted == SLOTS else (counted,):
            if (part := pool.parts.get(name)) is not None:
                part.claim(key, counted, quantity - gone, False)
                if gone:
                    part.claim(key, counted, gone, True)
