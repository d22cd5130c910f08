"""How the price list (node/coordinator/state/prices.py) is set."""

from __future__ import annotations

from node.coordinator.state.commands import Command, Told
from node.coordinator.state.levels import COST_LEVEL
from node.coordinator.state.moment import Moment
from node.coordinator.state.prices import PRICES, THE_LIST, PriceList, Prices, price_list_of

__all__ = ["PRICES", "SetPrices"]


class SetPrices(Command, frozen=True, tag=381):
    """Replace the list. The same again changes nothing."""

    feature_level = COST_LEVEL
    prices: Prices
    by: str

    def apply(self, at: Moment) -> PriceList:
        known = price_list_of(at.state)
        if known.prices == self.prices:
            return known
        made = PRICES.of(at.state)[THE_LIST] = PriceList(self.prices, known.revision + 1, at.now, self.by)
        return made

    def told(self) -> Told:
        return Told("setPrices", "prices", of_cluster=True)
