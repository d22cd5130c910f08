"""Computes bills from usage and prices. This module stores nothing and reads no clock.

All nodes of one class form a pool for each day. A usage row pays this fraction of each component of the pool's cost:

    reserved / offered  +  slot-seconds used / slot-seconds offered

Slots pay no share of countable resources. If the fractions add up to more than 1, all are scaled down. Any unused
fraction is idle cost.

Amounts are rounded down to billionths. The remainder goes to idle cost, or to the largest line if the pool is full. So
the lines add up exactly, and do not depend on the order of the rows.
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
from node.coordinator.state.cost.usage import Quantities, UsageKey, UsageRow, kind_of
from node.features.cost.money import BILLIONTHS_PER_UNIT, allocate_proportionally, to_decimal
from node.features.cost.prices.price_list import PriceLookup, Prices, price_list_of
from node.identity.sites import user_labels
from node.language.policies.resources import CPU, MEMORY, NODES, SLOTS

if TYPE_CHECKING:
    from node.coordinator.state.state import State

HOUR_S: Final = 3600
CHUNK_ROWS: Final = 200
"""The number of rows or lines to process before yielding to other tasks. This takes about a millisecond."""
_QUANTITY_SCALE: Final = 1_000_000_000
"""Quantities are multiplied by this and summed as integers, because float sums depend on their order."""
_PARTS: Final = {"llm_tokens": ("llm_input_tokens", "llm_output_tokens")}
"""Meters that are the total of other meters. A unit that is charged as a part is not charged again in the total."""
_SLOT_COMPONENTS: Final = (CPU, MEMORY)


class BillLine(Struct, array_like=True, gc=False):
    """The cost of one resource or meter on one day, for a workflow or for idle capacity."""

    day: int
    tenant: str  # "" for idle cost, or if there were too many to track separately.
    workflow: str  # "" in the same cases as `tenant`.
    kind: str  # The node class. "" for a meter, and for nodes without a `class`.
    what: str  # A component of the node price, or a meter.
    quantity: float  # The amount of `counted` times seconds, or a meter's units.
    billionths: int
    counted: str  # Equal to `what`, or `slots` if the component is charged by slot.
    is_meter: bool = False
    is_lost: bool = False
    is_idle: bool = False
    is_priced: bool = True  # False if the meter or some nodes in the pool have no price.

    @property
    def amount(self) -> Decimal:
        """The cost, with nine decimal places."""
        return to_decimal(self.billionths)


@dataclass(slots=True)
class Bill:
    """A bill, or a chunk of one. In a complete bill, `lines` add up to `nodes_cost` + `meters_cost`."""

    lines: list[BillLine] = field(default_factory=list)
    nodes_billionths: int = 0
    meters_billionths: int = 0
    unpriced_nodes: dict[str, float] = field(default_factory=dict)  # Seconds, by node labels as JSON.

    @property
    def nodes_cost(self) -> Decimal:
        """The cost of all node hours, whether used or idle."""
        return to_decimal(self.nodes_billionths)

    @property
    def meters_cost(self) -> Decimal:
        """The cost of all metered units."""
        return to_decimal(self.meters_billionths)

    def add(self, chunk: Bill) -> None:
        """Add another bill's lines and totals to this one."""
        self.lines += chunk.lines
        self.nodes_billionths += chunk.nodes_billionths
        self.meters_billionths += chunk.meters_billionths
        for labels, seconds in chunk.unpriced_nodes.items():
            self.unpriced_nodes[labels] = self.unpriced_nodes.get(labels, 0.0) + seconds


def currency_of(state: State) -> str:
    """Return the currency of the price list, or "" if there is no list."""
    return price_list_of(state).prices.currency


def compute_bill(state: State, now: float, days: range) -> Bill:
    """Compute a bill in one blocking call. On an event loop, use `compute_bill_in_chunks`."""
    return merge_bills(_price_state(state, now, days))


async def compute_bill_in_chunks(state: State, now: float, days: range) -> AsyncIterator[Bill]:
    """Yield partial bills that add up to the result of `compute_bill`.

    Other tasks run between chunks and may change the state. Each row is read only once, so the lines still add up.
    """
    for chunk in _price_state(state, now, days):
        yield chunk
        await asyncio.sleep(0)


def merge_bills(bills: Iterator[Bill]) -> Bill:
    """Combine partial bills into one."""
    bill = Bill()
    for chunk in bills:
        bill.add(chunk)
    return bill


def price_usage(
    prices: Prices, usage: Mapping[UsageKey, UsageRow], nodes: Mapping[NodeTimeKey, Quantities], days: range
) -> Iterator[Bill]:
    """Yield partial bills for usage and node time rows, day by day. Some are empty."""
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
    return price_usage(price_list_of(state).prices, state.own_usage(), nodes, days)


class _Pool:
    """The nodes of one class on one day."""

    def __init__(self, day: int, kind: str) -> None:
        self.day, self.kind = day, kind
        self.offered: dict[str, int] = {}
        self.components = {name: _CostComponent(self, name) for name in _SLOT_COMPONENTS}
        self.is_priced = True


class _CostComponent:
    """One component of a pool's cost, such as CPU, and the lines that share it."""

    def __init__(self, pool: _Pool, name: str) -> None:
        self._pool, self._name = pool, name
        self.cost = 0
        self._lines: list[BillLine] = []  # Until `split` runs, `billionths` holds the scaled quantity.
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
        # Put both fractions over a common denominator. A resource that was never offered gets no share.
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
    """Prices one day. All nodes must be priced before any usage is added."""

    def __init__(self, day: int, chooser: PriceLookup) -> None:
        self._day, self._chooser = day, chooser
        self.pools: dict[str, _Pool] = {}
        # Each meter's unit price in billionths, as a fraction.
        self._per_unit: dict[str, tuple[int, int] | None] = {}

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
        """Add usage rows, and return their meter lines. Node lines stay in their components until those are split."""
        bill = Bill()
        for key in keys:
            if (row := usage.get(key)) is None:  # Its day has been deleted in the meantime.
                continue
            for kind, occupied in row.occupied.items():
                if (pool := self.pools.get(kind)) is not None:
                    _claim(pool, key, occupied, row.lost.get(kind))
            for name, units in row.meters.items():
                priced_as_parts = sum(
                    row.meters.get(part, 0.0) for part in _PARTS.get(name, ()) if self._costs(part)
                )
                bill.lines.append(self._price_meter(key, name, units, max(units - priced_as_parts, 0.0)))
        bill.meters_billionths = sum([line.billionths for line in bill.lines])
        return bill

    def _costs(self, meter: str) -> bool:
        price = self._chooser.meter(meter, self._day)
        return price is not None and Fraction(price.price) > 0

    def _price_meter(self, key: UsageKey, name: str, units: float, charged: float) -> BillLine:
        if name not in self._per_unit:
            price = self._chooser.meter(name, self._day)
            self._per_unit[name] = (
                (Fraction(price.price) * BILLIONTHS_PER_UNIT / price.per).as_integer_ratio()
                if price
                else None
            )
        if (per_unit := self._per_unit[name]) is None:
            return BillLine(*key, "", name, units, 0, name, True, is_priced=False)
        numerator, denominator = charged.as_integer_ratio()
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
