"""The price list, and which of its rows holds for a node or a meter. Amounts are decimal texts, which were checked
before they were set; `apply` computes nothing with them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final, TypeVar

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table

if TYPE_CHECKING:
    from node.coordinator.state.state import State

PRICE_LIST_KEY: Final = 1


class NodePrice(Struct, array_like=True, frozen=True):
    """Of an hour of a node that has all of these labels, until a row with the same labels begins."""

    labels: dict[str, str]
    per_hour: str
    parts: dict[
        str, str
    ]  # `cpu`, `memory` or something countable -> its share of the price; they add up to 1
    valid_from: int = 0  # days since 1970


class MeterPrice(Struct, array_like=True, frozen=True):
    """Of `per` units of a meter, until a row with the same name begins."""

    name: str
    price: str
    per: int = 1
    valid_from: int = 0  # days since 1970


class Prices(Struct, array_like=True, frozen=True):
    """A whole list, in the order in which it was written."""

    currency: str = ""
    nodes: tuple[NodePrice, ...] = ()
    meters: tuple[MeterPrice, ...] = ()


class PriceList(Struct, array_like=True, frozen=True):
    """It belongs to the cluster. Revision 0: none was ever set."""

    prices: Prices = Prices()
    revision: int = 0
    changed_at: float = 0.0
    changed_by: str = ""


PRICES: Final = Table(
    "cost_prices", "one INTEGER, row BLOB", Rows[int, PriceList], home="cluster", is_big=True
)


def price_list_of(state: State) -> PriceList:
    """An empty one where none was set."""
    return PRICES.of(state).get(PRICE_LIST_KEY) or PriceList()


P = TypeVar("P", NodePrice, MeterPrice)


class PriceLookup:
    """Of one list."""

    def __init__(self, prices: Prices) -> None:
        by_labels: dict[frozenset[tuple[str, str]], list[NodePrice]] = {}
        for node in prices.nodes:
            by_labels.setdefault(frozenset(node.labels.items()), []).append(node)
        self._nodes = sorted(by_labels.items(), key=lambda item: -len(item[0]))
        self._matches: dict[frozenset[tuple[str, str]], list[list[NodePrice]]] = {}
        self._meters: dict[str, list[MeterPrice]] = {}
        for meter in prices.meters:
            self._meters.setdefault(meter.name, []).append(meter)

    def node(self, labels: Mapping[str, str], day: int) -> NodePrice | None:
        """Of the rows that fit and have begun, the one with the most labels; of as many, those that the list names
        first."""
        node_labels = frozenset(labels.items())
        if node_labels not in self._matches:
            self._matches[node_labels] = [rows for required, rows in self._nodes if required <= node_labels]
        return next((row for rows in self._matches[node_labels] if (row := _latest(rows, day))), None)

    def meter(self, name: str, day: int) -> MeterPrice | None:
        """None: it has no price, or not yet."""
        return _latest(self._meters.get(name, ()), day)


def _latest(rows: Iterable[P], day: int) -> P | None:
    return max((row for row in rows if row.valid_from <= day), key=lambda row: row.valid_from, default=None)
