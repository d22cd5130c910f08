"""The price list, and the lookup of the price that applies to a node or a meter.

Amounts are decimal strings that were validated before they were set. `apply` does no arithmetic on them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.coordinator.state.tables import Rows, Table

if TYPE_CHECKING:
    from node.coordinator.state.state import State

PRICE_LIST_KEY: Final = 1


class NodePrice(Struct, array_like=True, frozen=True):
    """The hourly price of a node that has all of these labels. A later row with the same labels supersedes it."""

    labels: dict[str, str]
    per_hour: str
    # `cpu`, `memory` or a countable resource -> its share of the price; they add up to 1
    parts: dict[str, str]
    valid_from: int = 0  # days since 1970


class MeterPrice(Struct, array_like=True, frozen=True):
    """The price of `per` units of a meter. A later row with the same name supersedes it."""

    name: str
    price: str
    per: int = 1
    valid_from: int = 0  # days since 1970


class Prices(Struct, array_like=True, frozen=True):
    """All prices, in the order in which they were written."""

    currency: str = ""
    nodes: tuple[NodePrice, ...] = ()
    meters: tuple[MeterPrice, ...] = ()

    def reprices(self, old: Prices, today: int) -> bool:
        """Return whether replacing `old` can change a cost before `today`. A dated row in the past is deliberate."""
        before: list[NodePrice | MeterPrice] = [*old.nodes, *old.meters]
        past = [row for row in before if row.valid_from < today]
        return bool(past) and (
            self.currency != old.currency
            or any(row not in self.nodes and row not in self.meters for row in past)
            or (bool(old.nodes) and any(not row.valid_from and row not in old.nodes for row in self.nodes))
        )


class PriceList(Struct, array_like=True, frozen=True):
    """The cluster's price list and its revision. Revision 0 means that none was ever set."""

    prices: Prices = Prices()
    revision: int = 0
    changed_at: float = 0.0
    changed_by: str = ""


PRICES: Final = Table(
    "cost_prices", "one INTEGER, row BLOB", Rows[int, PriceList], home="cluster", shared=True, is_big=True
)


def price_list_of(state: State) -> PriceList:
    """Return the cluster's price list, which is empty if none was set."""
    return PRICES.of(state).get(PRICE_LIST_KEY) or PriceList()


class PriceLookup:
    """Finds the prices of nodes and meters in one price list."""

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
        """Return the matching price with the most labels that is in effect on `day`. List order breaks ties."""
        node_labels = frozenset(labels.items())
        if node_labels not in self._matches:
            self._matches[node_labels] = [rows for required, rows in self._nodes if required <= node_labels]
        return next((row for rows in self._matches[node_labels] if (row := _latest(rows, day))), None)

    def meter(self, name: str, day: int) -> MeterPrice | None:
        """Return the meter's price on `day`, or None if it has none then."""
        return _latest(self._meters.get(name, ()), day)


def _latest[P: (NodePrice, MeterPrice)](rows: Iterable[P], day: int) -> P | None:
    return max((row for row in rows if row.valid_from <= day), key=lambda row: row.valid_from, default=None)
