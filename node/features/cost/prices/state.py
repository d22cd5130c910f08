"""The price list. Amounts are decimal texts, which `reading.py` has checked; `apply` computes nothing with them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.coordinator.state.commands import Command, Told
from node.coordinator.state.levels import COST_LEVEL
from node.coordinator.state.moment import Moment
from node.coordinator.state.tables import Rows, Table

if TYPE_CHECKING:
    from node.coordinator.state.state import State

__all__ = ["PRICES", "SetPrices"]

_ONE: Final = 1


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
    return PRICES.of(state).get(_ONE) or PriceList()


class SetPrices(Command, frozen=True, tag=381):
    """Replace the list. The same again changes nothing."""

    feature_level = COST_LEVEL
    prices: Prices
    by: str

    def apply(self, at: Moment) -> PriceList:
        known = price_list_of(at.state)
        if known.prices == self.prices:
            return known
        made = PRICES.of(at.state)[_ONE] = PriceList(self.prices, known.revision + 1, at.now, self.by)
        return made

    def told(self) -> Told:
        return Told("setPrices", "prices", of_cluster=True)
