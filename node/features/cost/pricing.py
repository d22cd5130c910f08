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

from node.coordinator.state.cost.node_time import NodeTimeKey, labels_in, labels_text
from node.coordinator.state.cost.prices import PriceLookup, Prices, price_list_of
from node.coordinator.state.cost.usage import Quantities, UsageKey, UsageRow, kind_of
from node.features.cost.money import BILLIONTHS_PER_UNIT, allocate_proportionally, to_decimal
from node.language.policies.resources import CPU, MEMORY, NODES, SLOTS
from node.sites import user_labels

if TYPE_CHECKING:
    from node.coordinator.state.state import State

HOUR_S: Final = 3600
CHUNK_ROWS: Final = 200
"""Rows, or lines, between two chances to let others run: about a millisecond."""
_QUANTITY_SCALE: Final = 1_000_000_000
"""Quantities are summed as whole numbers of so many to one: sums of floats depend on their order."""
_SLOT_COMPONENTS: Final = (CPU, MEMORY)


class BillLine(Struct, array_like=True, gc=False):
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
        return to_decimal(self.billionths)


@dataclass(slots=True)
class Bill:
    """Of a whole one: sum of `lines` = `nodes_cost` + `meters_cost`."""

    lines: list[BillLine] = field(default_factory=list)
    nodes_billionths: int = 0
    meters_billionths: int = 0
    unpriced_nodes: dict[str, float] = field(default_factory=dict)  # their labels as JSON -> seconds

    @property
    def nodes_cost(self) -> Decimal:
        """Hours times prices, whatever ran."""
        return to_decimal(self.nodes_billionths)

    @property
    def meters_cost(self) -> Decimal:
        """Units times prices."""
        return to_decimal(self.meters_billionths)

    def add(self, chunk: Bill) -> None:
        """Take over all of it."""
        self.lines += chunk.lines
        self.nodes_billionths += chunk.nodes_billionths
        self.meters_billionths += chunk.meters_billionths
        for labels, seconds in chunk.unpriced_nodes.items():
            self.unpriced_nodes[labels] = self.unpriced_nodes.get(labels, 0.0) + seconds


def currency_of(state: State) -> str:
    """Empty without a price list."""
    return price_list_of(state).prices.currency


def compute_bill(state: State, now: float, days: range) -> Bill:
    """All at once. On an event loop take `priced_in_portions`."""
    return merge_bills(_price_state(state, now, days))


async def compute_bill_in_chunks(state: State, now: float, days: range) -> AsyncIterator[Bill]:
    """Small bills that together are that of `priced`; others run in between, and may change the state.

    Each row is read once, so the lines add up all the same."""
    for chunk in _price_state(state, now, days):
        yield chunk
        await asyncio.sleep(0)


def merge_bills(bills: Iterator[Bill]) -> Bill:
    """Of portions."""
    bill = Bill()
    for chunk in bills:
        bill.add(chunk)
    return bill


def price_usage(
    prices: Prices, usage: Mapping[UsageKey, UsageRow], nodes: Mapping[NodeTimeKey, Quantities], days: range
) -> Iterator[Bill]:
    """The same of plain rows, day after day. Some portions are empty."""
    by_day: dict[int, tuple[list[NodeTimeKey], list[UsageKey]]] = {}
    keys = list(usage)
    for node_key in nodes:
        if node_key[0] in days:
            by_day.setdefault(node_key[0], ([], []))[0].append(node_key)
    for start in range(0, len(keys), 20 * CHUNK_ROWS):
        yield Bill()
        for key in keys[start : start + 20 * CHUNK_ROWS]:
            if key[0] in days:
                (by_day.get(key[0]) or by_day.setdefault(key[0], ([], [])))[1].append(key)
    chooser = PriceLookup(prices)
    for number, (node_keys, usage_keys) in sorted(by_day.items()):
        day = _DayPricer(number, chooser)
        for start in range(0, len(node_keys), CHUNK_ROWS // 10):
            yield day.price_nodes({key: nodes[key] for key in node_keys[start : start + CHUNK_ROWS // 10]})
        for start in range(0, len(usage_keys), CHUNK_ROWS):
            yield day.add_usage(usage, usage_keys[start : start + CHUNK_ROWS])
        for pool in day.pools.values():
            for component in pool.components.values():
                yield from component.split()


def _price_state(state: State, now: float, days: range) -> Iterator[Bill]:
    nodes = state.node_time.totals_at(state.membership.members.values(), now)
    return price_usage(price_list_of(state).prices, state.usage.rows, nodes, days)


class _Pool:
    """The nodes of one kind on one day."""

    def __init__(self, day: int, kind: str) -> None:
        self.day, self.kind = day, kind
        self.offered: dict[str, int] = {}
        self.components = {name: _CostComponent(self, name) for name in _SLOT_COMPONENTS}
        self.is_priced = True


class _CostComponent:
    """One part of what a pool costs, and those who have had some of it."""

    def __init__(self, pool: _Pool, name: str) -> None:
        self._pool, self._name = pool, name
        self.cost = 0
        self._lines: list[BillLine] = []  # until they are split, `billionths` has the quantity in _FINE
        self._used = {name: 0, SLOTS: 0}

    def claim(self, key: UsageKey, counted: str, quantity: float, is_lost: bool) -> None:
        scaled, pool = round(quantity * _QUANTITY_SCALE), self._pool
        if scaled > 0:
            self._used[counted] += scaled
            self._lines.append(
                BillLine(
                    *key,
                    pool.kind,
                    self._name,
                    quantity,
                    scaled,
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
        capacity = (own or 1) * (slots or 1)
        weight = {name: (slots or 1) if own else 0, SLOTS: (own or 1) if slots else 0}
        used = sum(scaled * weight[counted] for counted, scaled in self._used.items())
        over, left = max(used, capacity), self.cost
        largest: BillLine | None = None
        for start in range(0, len(self._lines), 5 * CHUNK_ROWS):
            lines = []
            for line in self._lines[start : start + 5 * CHUNK_ROWS]:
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
        if used >= capacity:
            last[0].billionths += left
        elif left:
            counted = name if own or name not in _SLOT_COMPONENTS else SLOTS
            quantity = pool.offered.get(counted, 0) * (capacity - used) / capacity / _QUANTITY_SCALE
            idle = BillLine(pool.day, "", "", pool.kind, name, quantity, left, counted, is_idle=True)
            idle.is_priced = pool.is_priced
            last.append(idle)
        yield Bill(last)


def _rank(line: BillLine) -> tuple[int, str, str, str, bool]:
    return line.billionths, line.tenant, line.workflow, line.counted, line.is_lost


class _DayPricer:
    """First all nodes are paid for, then the usage is read."""

    def __init__(self, day: int, chooser: PriceLookup) -> None:
        self._day, self._chooser = day, chooser
        self.pools: dict[str, _Pool] = {}
        self._per_unit: dict[str, tuple[int, int] | None] = {}  # of a meter: billionths, as a fraction

    def price_nodes(self, nodes: Mapping[NodeTimeKey, Quantities]) -> Bill:
        bill = Bill()
        for key, offered in nodes.items():
            labels, seconds = labels_in(key), offered.get(NODES, 0.0)
            kind = kind_of(labels)
            pool = self.pools.get(kind) or self.pools.setdefault(kind, _Pool(self._day, kind))
            for name, quantity in offered.items():
                pool.offered[name] = pool.offered.get(name, 0) + round(quantity * _QUANTITY_SCALE)
            price = self._chooser.node(labels, self._day)
            if price is None:
                pool.is_priced = False
                shown = labels_text(user_labels(labels))
                bill.unpriced_nodes[shown] = bill.unpriced_nodes.get(shown, 0.0) + seconds
                continue
            cost = round(Fraction(price.per_hour) * Fraction(seconds) * BILLIONTHS_PER_UNIT / HOUR_S)
            bill.nodes_billionths += cost
            names = sorted(price.parts)
            shares = allocate_proportionally(
                cost, [int(Decimal(price.parts[name]) * BILLIONTHS_PER_UNIT) for name in names]
            )
            for name, share in zip(names, shares, strict=True):
                (
                    pool.components.get(name) or pool.components.setdefault(name, _CostComponent(pool, name))
                ).cost += share
        return bill

    def add_usage(self, usage: Mapping[UsageKey, UsageRow], keys: list[UsageKey]) -> Bill:
        """The lines of meters. Those of nodes wait in their parts."""
        bill = Bill()
        for key in keys:
            if (row := usage.get(key)) is None:  # its day has been dropped meanwhile
                continue
            for kind, occupied in row.occupied.items():
                if (pool := self.pools.get(kind)) is not None:
                    _claim(pool, key, occupied, row.lost.get(kind))
            for name, units in row.meters.items():
                bill.lines.append(self._price_meter(key, name, units))
        bill.meters_billionths = sum([line.billionths for line in bill.lines])
        return bill

    def _price_meter(self, key: UsageKey, name: str, units: float) -> BillLine:
        if name not in self._per_unit:
            price = self._chooser.meter(name, self._day)
            self._per_unit[name] = (
                (Fraction(price.price) * BILLIONTHS_PER_UNIT / price.per).as_integer_ratio()
                if price
                else None
            )
        if (per_unit := self._per_unit[name]) is None:
            return BillLine(*key, "", name, units, 0, name, True, is_priced=False)
        numerator, denominator = units.as_integer_ratio()
        numerator, denominator = numerator * per_unit[0], denominator * per_unit[1]
        return BillLine(*key, "", name, units, (2 * numerator + denominator) // (2 * denominator), name, True)


def _claim(pool: _Pool, key: UsageKey, occupied: Quantities, lost: Quantities | None) -> None:
    for counted, quantity in occupied.items():
        lost_quantity = lost.get(counted, 0.0) if lost else 0.0
        for name in _SLOT_COMPONENTS if counted == SLOTS else (counted,):
            if (component := pool.components.get(name)) is not None:
                component.claim(key, counted, quantity - lost_quantity, False)
                if lost_quantity:
                    component.claim(key, counted, lost_quantity, True)
